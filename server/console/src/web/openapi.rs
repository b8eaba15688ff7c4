//! OpenAPI document of the API, made from the routes and the types of their requests and answers.

use axum::http::Method;
use kvorum_console_api::ErrorBody;
use utoipa::openapi::path::{
    HttpMethod, OperationBuilder, Parameter, ParameterBuilder, ParameterIn,
};
use utoipa::openapi::request_body::RequestBodyBuilder;
use utoipa::openapi::response::ResponseBuilder;
use utoipa::openapi::schema::{ComponentsBuilder, ObjectBuilder, Type};
use utoipa::openapi::security::{ApiKey, ApiKeyValue, SecurityRequirement, SecurityScheme};
use utoipa::openapi::{
    Content, InfoBuilder, OpenApi, OpenApiBuilder, PathItem, PathsBuilder, Required,
};
use utoipa::{PartialSchema, ToSchema};

use crate::web::route_docs::{RouteDocs, Schemas};
use crate::web::route_rule::{RouteAccess, RouteRule};

const DESCRIPTION: &str = "Everything that the console can do. Requests carry the session cookie of a login. Changes \
    also need the headers `X-Kvorum` and `Origin`, and `Content-Type: application/json`, whatever the body is.

Keys and prefixes in a query are text, as in `prefix=app/`. With `64` after the name they are base64, as in \
    `prefix64=YXBwLw==`, which can have any bytes. In bodies they are always base64.

Errors have a `code` for programs and a `message` for users. The status is 400 if the request does not have the form that \
    this document describes, and 422 if its values do not go together or break a rule. Also: 401 without a valid login, 403 \
    without the permission, 404 for what does not exist, 409 if something has changed meanwhile or the state of the \
    cluster does not permit it, 410 for a compacted revision or a used link, 416 for a revision that does not exist yet, \
    429 after too many wrong passwords, and 503 if the member cannot answer now.";
/// Name of the session cookie in the document.
const SESSION: &str = "session";

/// Returns the document of a console with this session cookie, or without a login.
pub(crate) fn document(rules: &[RouteRule], cookie: Option<&str>) -> OpenApi {
    let mut schemas = Schemas::new();
    ErrorBody::schemas(&mut schemas);
    schemas.push((ErrorBody::name().into_owned(), ErrorBody::schema()));
    let mut paths = PathsBuilder::new();
    for rule in rules {
        let docs = (rule.docs)();
        schemas.extend(docs.schemas.iter().cloned());
        let is_protected = cookie.is_some() && rule.access != RouteAccess::Public;
        paths = paths.path(rule.path, operation(rule, docs, is_protected));
    }

    let mut components = ComponentsBuilder::new().schemas_from_iter(schemas);
    if let Some(cookie) = cookie {
        let session = SecurityScheme::ApiKey(ApiKey::Cookie(ApiKeyValue::new(cookie)));
        components = components.security_scheme(SESSION, session);
    }

    let info = InfoBuilder::new()
        .title("kvorum admin API")
        .version(env!("CARGO_PKG_VERSION"))
        .description(Some(DESCRIPTION));
    OpenApiBuilder::new()
        .info(info.build())
        .paths(paths.build())
        .components(Some(components.build()))
        .build()
}

/// Returns the headers that protect changes from other sites.
fn headers_of_changes() -> [Parameter; 2] {
    let text = || ObjectBuilder::new().schema_type(Type::String);
    let header = |name, description, schema: ObjectBuilder| {
        ParameterBuilder::new()
            .name(name)
            .parameter_in(ParameterIn::Header)
            .required(Required::True)
            .description(Some(description))
            .schema(Some(schema))
            .build()
    };
    [
        header("X-Kvorum", "Always 1", text().enum_values(Some(["1"]))),
        header("Origin", "Address of the console, without a path", text()),
    ]
}

fn operation(rule: &RouteRule, mut docs: RouteDocs, is_protected: bool) -> PathItem {
    let access = match rule.access {
        RouteAccess::Public => "Needs no login.",
        RouteAccess::SignedIn => {
            "Needs a login, if the console has one. What shows keys needs a role that allows to read them."
        }
        RouteAccess::User => "Needs a user, whose roles decide about the keys.",
        RouteAccess::Root => "Needs the role root.",
    };

    let (media_type, answer) = docs.answer;
    let ok = ResponseBuilder::new().description("Done");
    let error = ResponseBuilder::new().description("Refused, with the reason");
    let error_body = utoipa::openapi::Ref::from_schema_name(ErrorBody::name());
    let error = error.content("application/json", Content::new(Some(error_body)));
    let body = docs.body.map(|(media_type, content)| {
        RequestBodyBuilder::new()
            .content(media_type, content)
            .required(Some(Required::True))
            .build()
    });

    let method = match rule.method {
        Method::POST => HttpMethod::Post,
        _ => HttpMethod::Get,
    };
    if method == HttpMethod::Post {
        docs.parameters.extend(headers_of_changes());
    }

    let mut operation = OperationBuilder::new()
        .summary(Some(docs.summary))
        .description(Some(access))
        .parameters(Some(docs.parameters))
        .request_body(body)
        .response("200", ok.content(media_type, answer).build())
        .response("default", error.build());
    if is_protected {
        operation = operation.security(SecurityRequirement::new(SESSION, [""; 0]));
    }

    PathItem::new(method, operation)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::web::routes::RULES;

    #[test]
    fn every_route_and_every_schema_that_is_named_is_there() {
        let document = serde_json::to_value(document(RULES, None)).expect("it is JSON");
        for rule in RULES {
            let method = rule.method.as_str().to_ascii_lowercase();
            let summary = &document["paths"][rule.path][&method]["summary"];
            assert!(summary.is_string(), "{method} {}", rule.path);
        }

        let text = document.to_string();
        for name in text.split("#/components/schemas/").skip(1) {
            let name = name.split('"').next().unwrap_or_default();
            assert!(
                document["components"]["schemas"][name].is_object(),
                "{name}"
            );
        }
    }
}
