//! Passwords are hashed with Argon2id (RFC 9106): 19 MiB and two passes, as OWASP recommends. These are the defaults of
//! the library.

use argon2::Argon2;
use argon2::password_hash::phc::PasswordHash;
use argon2::password_hash::{PasswordHasher, PasswordVerifier};

/// A shorter password could be guessed from its hash.
pub const PASSWORD_BYTES_MIN: usize = 10;

/// Long enough for any typed password.
pub const PASSWORD_BYTES_MAX: usize = 1000;

/// A dummy hash. It is checked if the account does not exist, so that the answer takes the same time.
const NO_ACCOUNT: &str = "$argon2id$v=19$m=19456,t=2,p=1$YmFja3VwTVhiYWNrdXA\
                      $CnzXNQX9U0QvL8qPmq9kW9VJVRxm3n2l4J2kT4oWbYE";

pub(super) fn hash(password: &str) -> Result<String, String> {
    Argon2::default()
        .hash_password(password.as_bytes())
        .map(|hash| hash.to_string())
        .map_err(|error| error.to_string())
}

pub(super) fn is_right(password: &str, hash: Option<&str>) -> bool {
    if password.len() > PASSWORD_BYTES_MAX {
        return false;
    }
    let Ok(parsed) = PasswordHash::new(hash.unwrap_or(NO_ACCOUNT)) else {
        return false;
    };
    let fits = Argon2::default().verify_password(password.as_bytes(), &parsed);
    fits.is_ok() && hash.is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_hashed_password_is_right() {
        let hashed = hash("correct horse battery").unwrap();
        assert!(
            hashed.starts_with("$argon2id$v=19$m=19456,t=2,p=1$"),
            "{hashed}"
        );
        assert!(is_right("correct horse battery", Some(&hashed)));
        assert!(!is_right("correct horse batterx", Some(&hashed)));
        assert!(!is_right("", Some(&hashed)));
        assert!(!is_right("correct horse battery", Some("not a hash")));
        assert_ne!(hash("correct horse battery").unwrap(), hashed, "salted");
    }

    #[test]
    fn a_missing_account_needs_the_time_of_a_hash_too() {
        assert!(PasswordHash::new(NO_ACCOUNT).is_ok());
        assert!(!is_right("whatever", None));
    }
}
