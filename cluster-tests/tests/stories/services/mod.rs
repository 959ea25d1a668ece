//! The backup services that Holdfast replaces, each as its provider described it. A story begins with that
//! provider's name, such as PSINet.

mod dial_up;
mod endless_lifetime;
mod long_lifetime;
mod purity;
mod signed_in_delivery;
mod smart_host;
