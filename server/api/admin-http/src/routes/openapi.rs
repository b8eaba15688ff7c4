//! OpenAPI document, generated from the route table and its request and response types.

use axum::http::Method;
use kvorum_admin_api::{ErrorBody, Input};
use utoipa::openapi::path::{
    HttpMethod, OperationBuilder, Parameter, ParameterBuilder, ParameterIn,
};
use utoipa::openapi::request_body::RequestBodyBuilder;
use utoipa::openapi::response::ResponseBuilder;
use utoipa::openapi::schema::{ComponentsBuilder, ObjectBuilder, Schema, Type};
use utoipa::openapi::security::{ApiKey, ApiKeyValue, SecurityRequirement, SecurityScheme};
use utoipa::openapi::{
    Content, InfoBuilder, OpenApi, OpenApiBuilder, PathItem, PathsBuilder, Ref, RefOr, Required,
};
use utoipa::{PartialSchema, ToSchema};

use crate::routes::docs::{RouteDocs, Schemas};
use crate::routes::rule::{ExtraAccess, RouteAccess, RouteRule};

const DESCRIPTION: &str = "The API behind the console and the kvorum command. The member's Unix socket `admin.sock` \
    serves it to root and the member's user. The client port serves it to an administrator certificate, or to the token \
    of a user with the root role in `Authorization`. On the console's port, requests carry the session cookie from a \
    login, and changes also require the headers `X-Kvorum`, `Origin` and `Content-Type: application/json`, regardless \
    of the body.

Keys and prefixes in a query string are text, as in `prefix=app/`. For binary data, append `64` to the parameter name \
    and use base64, as in `prefix64=YXBwLw==`. In bodies they are always base64.

Errors have a machine-readable `code` and a human-readable `message`. The status is 400 for a malformed request, 401 \
    without a valid session, 403 without permission, 404 for a missing resource, 409 for a concurrent modification or \
    a conflicting cluster state, 410 for a compacted revision or a used link, 416 for a future revision, 422 for \
    inconsistent or disallowed values, 429 after too many failed logins, and 503 if the member is unavailable.";
/// Names of the ways to authenticate.
const SESSION: &str = "session";
const CERTIFICATE: &str = "certificate";
const TOKEN: &str = "token";

/// Builds the document. `cookie` is the session cookie's name, or `None` if login is disabled.
pub(super) fn document(rules: &[RouteRule], cookie: Option<&str>) -> OpenApi {
    let mut schemas = Schemas::new();
    ErrorBody::schemas(&mut schemas);
    schemas.push((ErrorBody::name().into_owned(), ErrorBody::schema()));
    let mut paths = PathsBuilder::new();
    for rule in rules {
        let docs = (rule.docs)(&rule.route);
        // Of two schemas with one name, the later one stays. That must be a request's, which is the stricter one.
        let at = if docs.body.is_some() {
            schemas.len()
        } else {
            0
        };
        schemas.splice(at..at, docs.schemas.iter().cloned());
        paths = paths.path(rule.route.path, operation(rule, docs, cookie.is_some()));
    }

    // utoipa inlines the argument of a generic type, but also lists it, under the same name for every `Vec<T>`.
    schemas.retain(|(name, _)| name != "Vec");
    name_variants(&mut schemas);

    let certificate = SecurityScheme::MutualTls {
        description: Some("Administrator certificate from `kvorum admin add`".to_owned()),
        deprecated: None,
        extensions: None,
    };
    let token = ApiKeyValue::with_description(
        "Authorization",
        "Token of a user with the root role, from `POST /v3/auth/authenticate`",
    );
    let mut components = ComponentsBuilder::new()
        .schemas_from_iter(schemas)
        .security_scheme(CERTIFICATE, certificate)
        .security_scheme(TOKEN, SecurityScheme::ApiKey(ApiKey::Header(token)));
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

/// Gives the fields of each enum variant a schema of their own, such as `CheckRemedyRaiseQuota`.
///
/// utoipa nests them as an anonymous object within the variant, and `openapi-python-client` drops such a variant.
fn name_variants(schemas: &mut Schemas) {
    let mut named = Vec::new();
    for (name, schema) in schemas.iter_mut() {
        let RefOr::T(Schema::OneOf(variants)) = schema else {
            continue;
        };
        for variant in &mut variants.items {
            let RefOr::T(Schema::Object(variant)) = variant else {
                continue;
            };
            for (tag, fields) in &mut variant.properties {
                if matches!(fields, RefOr::T(Schema::Object(object)) if !object.properties.is_empty())
                {
                    let name = format!("{name}{}", pascal_case(tag));
                    let fields = std::mem::replace(fields, Ref::from_schema_name(&name).into());
                    named.push((name, fields));
                }
            }
        }
    }

    // A type of the API must not be replaced by a variant that happens to get its name.
    assert!(
        named
            .iter()
            .all(|(name, _)| schemas.iter().all(|(other, _)| name != other)),
        "a variant has the name of a type"
    );
    schemas.append(&mut named);
}

fn pascal_case(snake_case: &str) -> String {
    let capitalize = |word: &str| {
        let (first, rest) = word.split_at_checked(1).unwrap_or_default();
        first.to_ascii_uppercase() + rest
    };
    snake_case.split('_').map(capitalize).collect()
}

/// Returns the headers that protect against cross-site request forgery.
fn csrf_headers() -> [Parameter; 2] {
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
        header(
            "X-Kvorum",
            "Always 1. Only on the console's port",
            text().enum_values(Some(["1"])),
        ),
        header(
            "Origin",
            "URL of the console, without a path. Only on the console's port",
            text(),
        ),
    ]
}

/// Returns the ways to authenticate, of which a request needs one.
const fn security_schemes(access: RouteAccess, has_login: bool) -> &'static [&'static str] {
    match (access, has_login) {
        (RouteAccess::Public, _)
        | (RouteAccess::Session | RouteAccess::Dashboard | RouteAccess::SignedIn, false) => &[],
        (RouteAccess::Session, true) => &[SESSION],
        (RouteAccess::Administrator, _) | (_, false) => &[CERTIFICATE, TOKEN],
        (_, true) => &[SESSION, CERTIFICATE, TOKEN],
    }
}

fn operation(rule: &RouteRule, mut docs: RouteDocs, has_login: bool) -> PathItem {
    let access = match rule.access {
        RouteAccess::Public => "Only on the console's port. No login required.",
        RouteAccess::Session => "Only on the console's port. Requires a session.",
        RouteAccess::Administrator => "Only on the Unix socket and the client port.",
        RouteAccess::Dashboard => {
            "Requires a session, which may be idle, unless login is disabled."
        }
        RouteAccess::SignedIn => {
            "Requires a session if login is enabled. Responses that contain keys require read permission for them."
        }
        RouteAccess::User => "Requires a user whose roles grant access to the keys.",
        RouteAccess::Root if rule.extra == Some(ExtraAccess::Observers) => {
            "Requires the root role or the observer role."
        }
        RouteAccess::Root => "Requires the root role.",
    };

    let (media_type, response) = docs.response;
    let ok = ResponseBuilder::new().description("Success");
    let error = ResponseBuilder::new().description("Error");
    let error_body = Ref::from_schema_name(ErrorBody::name());
    let error = error.content("application/json", Content::new(Some(error_body)));

    // Like every body, an upload must be declared as JSON, which cross-site forms cannot do.
    let upload = (rule.route.input == Input::Upload).then(Content::default);
    let body = docs.body.or(upload).map(|content| {
        RequestBodyBuilder::new()
            .content("application/json", content)
            .required(Some(Required::True))
            .build()
    });

    let method = match rule.method() {
        Method::POST => HttpMethod::Post,
        _ => HttpMethod::Get,
    };
    if method == HttpMethod::Post {
        docs.parameters.extend(csrf_headers());
    }

    let mut operation = OperationBuilder::new()
        .operation_id(Some(rule.route.name))
        .summary(Some(rule.route.summary))
        .description(Some(access))
        .extensions(Some(
            [("x-access", serde_json::json!(rule.access))]
                .into_iter()
                .collect(),
        ))
        .parameters(Some(docs.parameters))
        .request_body(body)
        .response("200", ok.content(media_type, response).build())
        .response("default", error.build());
    for scheme in security_schemes(rule.access, has_login) {
        operation = operation.security(SecurityRequirement::new(*scheme, [""; 0]));
    }

    PathItem::new(method, operation)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::routes::table::RULES;

    #[test]
    fn documents_all_routes_and_schemas() {
        let document = serde_json::to_value(document(&RULES, None)).expect("it is JSON");
        for rule in RULES.iter() {
            let method = rule.method().as_str().to_ascii_lowercase();
            let summary = &document["paths"][rule.route.path][&method]["summary"];
            assert!(summary.is_string(), "{method} {}", rule.route.path);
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
