//! The OpenAPI document. It is made of the routes and of the types that their functions read and return.

use std::sync::Arc;

use aide::generate::GenContext;
use aide::openapi::{OpenApi, Operation, PathItem, ReferenceOr, SecurityScheme, Server};
use aide::operation::{ParamLocation, add_parameters, parameters_from_schema};
use aide::transform::{TransformOpenApi, TransformOperation, TransformPathItem};
use aide::{OperationInput, OperationOutput};
use axum::Json;
use axum::body::Bytes;
use axum::extract::Query;
use axum::http::header;
use axum::routing::get;
use schemars::{JsonSchema, json_schema};

use super::failure::{Error, Failure};
use super::{Bearer, JsonBody, NoBody};
use crate::Portal;
use crate::costs::PUBLIC;
use crate::web::{ApiRoutes, Problem, Routes};

/// The names of the two security schemes, which also tag their routes.
pub(super) const CUSTOMER: &str = "customer";
pub(super) const OPERATOR: &str = "operator";

/// Adds the route `/openapi.json`, which describes `routes` and needs no token.
pub(super) fn described(routes: ApiRoutes<Arc<Portal>>) -> Routes<Arc<Portal>> {
    let (routes, document) = finish(routes);
    // Serialise the document once, for all requests.
    let text = serde_json::to_vec(&document).map(Bytes::from);
    let text = text.map_err(Problem::unable);
    let answer = text.map(|text| ([(header::CONTENT_TYPE, "application/json")], text));
    routes.route("/openapi.json", get(async move || answer), PUBLIC)
}

fn finish(routes: ApiRoutes<Arc<Portal>>) -> (Routes<Arc<Portal>>, OpenApi) {
    let mut document = OpenApi::default();
    let router = routes.finish(|router| {
        router
            .with_path_items(may_be_unavailable)
            .finish_api_with(&mut document, add_metadata)
    });
    for (path, item) in document.paths.iter_mut().flat_map(|paths| &mut paths.paths) {
        let ReferenceOr::Item(item) = item else {
            continue;
        };
        for operation in operations(item) {
            for name in path
                .split('/')
                .filter_map(|part| part.strip_prefix('{')?.strip_suffix('}'))
            {
                let text = json_schema!({"properties": {name: {"type": "string", "minLength": 1}}, "required": [name]});
                aide::generate::in_context(|context| {
                    let parameters = parameters_from_schema(context, text, ParamLocation::Path);
                    add_parameters(context, operation, parameters);
                });
            }
        }
    }
    (router, document)
}

fn add_metadata(document: TransformOpenApi<'_>) -> TransformOpenApi<'_> {
    let token = |about: &str| SecurityScheme::Http {
        scheme: "bearer".to_owned(),
        bearer_format: None,
        description: Some(about.to_owned()),
        extensions: Default::default(),
    };
    document
        .title("Holdfast")
        .version("1")
        .description("The HTTP API of a backup MX. Every node answers for the whole cluster. Later versions add fields to answers.")
        .server(Server {
            url: "/api/v1".to_owned(),
            ..Server::default()
        })
        .security_scheme(
            CUSTOMER,
            token("A token of a customer's account: `holdfast account token add`."),
        )
        .security_scheme(
            OPERATOR,
            token("An operator's token: `holdfast access token add`."),
        )
}

fn operations(path: &mut PathItem) -> impl Iterator<Item = &mut Operation> {
    let methods = [
        &mut path.get,
        &mut path.post,
        &mut path.put,
        &mut path.patch,
        &mut path.delete,
    ];
    methods.into_iter().flatten()
}

/// Documents that each route can answer 503 before it checks the token.
fn may_be_unavailable(mut route: TransformPathItem<'_>) -> TransformPathItem<'_> {
    let about = "This node cannot answer now: for example, it is under maintenance, or is catching up with the others. \
                 Repeat the request after the seconds in `Retry-After`, at any node.";
    for operation in operations(route.inner_mut()) {
        let _described = TransformOperation::new(operation)
            .response_with::<503, Json<Error>, _>(|it| it.description(about));
    }
    route
}

/// Makes [`ApiRoutes`] from a table. After the kind of token, each row has: method, path, handler, the cost from
/// `costs.rs`, and the operation's id and summary for the document.
///
/// `needs` only documents the scopes of a customer's token: the handler must check the same ones. A provider's handler
/// declares its scope in the type of its parameter.
macro_rules! api_routes {
    ($token:ident; $(
        $method:ident $path:literal => $handler:path, $cost:ident $(needs $scopes:ident)?, $id:literal, $summary:literal;
    )*) => {
        $crate::web::ApiRoutes::new()$(.route(
            $path,
            $crate::api::description::method::$method($handler, |operation| {
                let operation = operation.tag($token).id($id).summary($summary);
                operation.default_response::<axum::Json<$crate::api::failure::Error>>()
                    $(.security_requirement_scopes($token, $scopes.names()))?
            }),
            $crate::costs::$cost,
        ))*
    };
}
pub(super) use api_routes;

/// The HTTP methods, under the names that [`api_routes`] uses.
pub(super) mod method {
    pub(crate) use aide::axum::routing::{
        delete_with as delete, get_with as get, patch_with as patch, post_with as post,
        put_with as put,
    };
}

impl<Q: JsonSchema> OperationInput for Bearer<Q> {
    fn operation_input(context: &mut GenContext, operation: &mut Operation) {
        Query::<Q>::operation_input(context, operation);
    }
}

impl<T: JsonSchema> OperationInput for JsonBody<T> {
    fn operation_input(context: &mut GenContext, operation: &mut Operation) {
        Json::<T>::operation_input(context, operation);
    }
}

impl OperationInput for NoBody {}

impl OperationInput for crate::web::Reservation {}

impl OperationOutput for Failure {
    type Inner = ();
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use serde_json::Value;

    use super::*;

    /// Checks `part` and all schemas that it refers to, whose addresses are added to `seen`.
    fn assert_open<'a>(document: &'a Value, part: &'a Value, seen: &mut BTreeSet<&'a str>) {
        for keyword in ["additionalProperties", "unevaluatedProperties"] {
            assert_ne!(part[keyword], Value::Bool(false), "{part}");
        }
        let new = part["$ref"]
            .as_str()
            .filter(|address| seen.insert(*address));
        let referred = new.map(|address| document.pointer(&address[1..]).unwrap());
        let fields = part.as_object().into_iter().flat_map(|it| it.values());
        let items = part.as_array().into_iter().flatten();
        for inner in fields.chain(items).chain(referred) {
            assert_open(document, inner, seen);
        }
    }

    #[test]
    fn every_answer_may_have_further_fields() {
        let document = serde_json::to_value(finish(super::super::routes()).1).unwrap();
        let mut seen = BTreeSet::new();
        for methods in document["paths"].as_object().unwrap().values() {
            for operation in methods.as_object().unwrap().values() {
                assert_open(&document, &operation["responses"], &mut seen);
            }
        }
        assert!(seen.contains("#/components/schemas/Settings"), "{seen:?}");
    }

    #[test]
    fn the_package_has_the_document_that_the_nodes_serve() {
        aide::generate::on_error(|error| panic!("{error}"));
        let text = serde_json::to_string_pretty(&finish(super::super::routes()).1).unwrap() + "\n";
        let file = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../ops/openapi.json");
        if std::env::var_os("BLESS").is_some() {
            std::fs::write(file, &text).unwrap();
        }
        assert!(
            std::fs::read_to_string(file).unwrap() == text,
            "run the tests with BLESS=1"
        );
    }
}
