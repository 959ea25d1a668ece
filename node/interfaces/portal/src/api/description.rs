//! The OpenAPI document. It is made of the routes and of the types that their functions read and return.

use std::sync::Arc;

use aide::generate::GenContext;
use aide::openapi::{OpenApi, Operation, ReferenceOr, SecurityScheme, Server};
use aide::operation::{ParamLocation, add_parameters, parameters_from_schema};
use aide::transform::{TransformOpenApi, TransformOperation};
use aide::{OperationInput, OperationOutput};
use axum::Json;
use axum::body::Bytes;
use axum::extract::Query;
use axum::http::header;
use axum::routing::get;
use holdfast_ledger::customers::account::Scopes;
use schemars::{JsonSchema, json_schema};

use super::failure::{Error, Failure};
use super::{Bearer, JsonBody, NoBody};
use crate::Portal;
use crate::costs::PUBLIC;
use crate::web::{ApiRoutes, Problem, Routes};

/// The kinds of token.
const CUSTOMER: &str = "customer";
pub(super) const OPERATOR: &str = "operator";

/// The routes, and one more for their document. That one needs no token.
pub(super) fn described(routes: ApiRoutes<Arc<Portal>>) -> Routes<Arc<Portal>> {
    let (routes, document) = finish(routes);
    // All clients share the text.
    let text = serde_json::to_vec(&document).map(Bytes::from);
    let text = text.map_err(|error| Problem::Unable(error.to_string()));
    let answer = text.map(|text| ([(header::CONTENT_TYPE, "application/json")], text));
    routes.route("/openapi.json", get(async move || answer), PUBLIC)
}

fn finish(routes: ApiRoutes<Arc<Portal>>) -> (Routes<Arc<Portal>>, OpenApi) {
    let mut document = OpenApi::default();
    let router = routes.finish(|it| {
        it.with_path_items(super::may_be_unavailable)
            .finish_api_with(&mut document, frame)
    });
    for (path, item) in document.paths.iter_mut().flat_map(|paths| &mut paths.paths) {
        let ReferenceOr::Item(item) = item else {
            continue;
        };
        let operations = [
            &mut item.get,
            &mut item.post,
            &mut item.put,
            &mut item.patch,
            &mut item.delete,
        ];
        for operation in operations.into_iter().flatten() {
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

fn frame(document: TransformOpenApi<'_>) -> TransformOpenApi<'_> {
    let token = |about: &str| SecurityScheme::Http {
        scheme: "bearer".to_owned(),
        bearer_format: None,
        description: Some(about.to_owned()),
        extensions: Default::default(),
    };
    document
        .title("Holdfast")
        .version("1")
        .description("The HTTP API of a backup MX. Every node answers for the whole cluster.")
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

/// Describes a route for customers. `scopes` are those that its function asks for.
pub(super) fn needs(
    scopes: Scopes,
    id: &'static str,
    summary: &'static str,
) -> impl FnOnce(TransformOperation<'_>) -> TransformOperation<'_> {
    move |it| named(CUSTOMER, id, summary)(it).security_requirement_scopes(CUSTOMER, scopes.names())
}

pub(super) fn named(
    tag: &'static str,
    id: &'static str,
    summary: &'static str,
) -> impl FnOnce(TransformOperation<'_>) -> TransformOperation<'_> {
    move |it| {
        it.tag(tag)
            .id(id)
            .summary(summary)
            .default_response::<Json<Error>>()
    }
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

impl OperationInput for crate::web::Room {}

impl OperationOutput for Failure {
    type Inner = ();
}

#[cfg(test)]
mod tests {
    use super::*;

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
