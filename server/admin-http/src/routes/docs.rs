//! Description of a route for the OpenAPI document.

use utoipa::openapi::path::{Parameter, ParameterIn};
use utoipa::openapi::schema::{AdditionalProperties, ObjectBuilder, Schema, Type};
use utoipa::openapi::{Content, RefOr};
use utoipa::{IntoParams, ToSchema};

pub(crate) type Schemas = Vec<(String, RefOr<Schema>)>;

/// Summary of a route, and the types of its parameters, body and response.
pub(crate) struct RouteDocs {
    pub(crate) summary: &'static str,
    pub(crate) parameters: Vec<Parameter>,
    /// Media type and schema.
    pub(crate) body: Option<(&'static str, Content)>,
    pub(crate) response: (&'static str, Content),
    /// Schemas referenced by the body and the response.
    pub(crate) schemas: Schemas,
}

/// Returns the schema of a type, and adds the schemas it references.
fn schema_of<T: ToSchema>(schemas: &mut Schemas) -> Content {
    T::schemas(schemas);
    Content::new(Some(T::schema()))
}

/// Forbids additional properties in an enum variant, as serde does.
fn deny_unknown_fields(schema: &mut RefOr<Schema>) {
    if let RefOr::T(Schema::Object(object)) = schema
        && !object.properties.is_empty()
    {
        object.additional_properties = Some(Box::new(AdditionalProperties::FreeForm(false)));
        object.properties.values_mut().for_each(deny_unknown_fields);
    }
}

/// Describes a route that responds with JSON.
pub(crate) fn json<T: ToSchema>(summary: &'static str) -> RouteDocs {
    let mut schemas = Vec::new();
    RouteDocs {
        summary,
        parameters: Vec::new(),
        body: None,
        response: ("application/json", schema_of::<T>(&mut schemas)),
        schemas,
    }
}

/// Describes a route that responds with a stream of server-sent events, whose data is JSON.
pub(crate) fn events<T: ToSchema>(summary: &'static str) -> RouteDocs {
    let data = ObjectBuilder::new()
        .schema_type(Type::String)
        .content_media_type("application/json")
        .content_schema(Some(T::schema()));
    let event = ObjectBuilder::new().property("data", data).required("data");
    RouteDocs {
        response: ("text/event-stream", Content::new(Some(event))),
        ..json::<T>(summary)
    }
}

/// Describes a route that responds with a file.
pub(crate) fn file(summary: &'static str, media_type: &'static str) -> RouteDocs {
    RouteDocs {
        summary,
        parameters: Vec::new(),
        body: None,
        response: (media_type, Content::default()),
        schemas: Vec::new(),
    }
}

impl RouteDocs {
    /// Adds the parameters of the query.
    pub(crate) fn query<T: IntoParams>(self) -> Self {
        Self {
            parameters: T::into_params(|| Some(ParameterIn::Query)),
            ..self
        }
    }

    /// Adds a JSON body.
    pub(crate) fn body<T: ToSchema>(mut self) -> Self {
        T::schemas(&mut self.schemas);
        let mut schema = T::schema();
        let referenced = self.schemas.iter_mut().map(|(_, schema)| schema);
        for schema in referenced.chain([&mut schema]) {
            if let RefOr::T(Schema::OneOf(variants)) = schema {
                variants.items.iter_mut().for_each(deny_unknown_fields);
            }
        }
        self.body = Some(("application/json", Content::new(Some(schema))));
        self
    }

    /// Adds a file upload as the body. Like every body it must be declared as JSON, which cross-site forms cannot do.
    pub(crate) fn upload(self) -> Self {
        Self {
            body: Some(("application/json", Content::default())),
            ..self
        }
    }
}
