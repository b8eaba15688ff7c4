//! Description of a route for the OpenAPI document.

use std::any::type_name;
use std::mem;

use kvorum_admin_api::{Download, Events, Route};
use utoipa::openapi::path::{Parameter, ParameterIn};
use utoipa::openapi::schema::{AdditionalProperties, ArrayItems, ObjectBuilder, Schema, Type};
use utoipa::openapi::{Content, Ref, RefOr};
use utoipa::{IntoParams, ToSchema};

pub(crate) type Schemas = Vec<(String, RefOr<Schema>)>;

/// Types of a route's parameters, body and response.
pub(super) struct RouteDocs {
    pub(super) parameters: Vec<Parameter>,
    /// Schema of the JSON body.
    pub(super) body: Option<Content>,
    /// Media type and schema.
    pub(super) response: (&'static str, Content),
    /// Schemas referenced by the body and the response.
    pub(super) schemas: Schemas,
}

/// Response of an endpoint. `Kind` tells the implementations apart.
pub(super) trait Described<Kind> {
    fn describe(route: &Route) -> RouteDocs;
}

impl<T: ToSchema> Described<()> for T {
    fn describe(_: &Route) -> RouteDocs {
        let mut schemas = Vec::new();
        let content = Content::new(Some(reference::<T>(&mut schemas)));
        RouteDocs::new("application/json", content, schemas)
    }
}

impl<T: ToSchema> Described<Events<()>> for Events<T> {
    fn describe(_: &Route) -> RouteDocs {
        let mut schemas = Vec::new();
        let data = ObjectBuilder::new()
            .schema_type(Type::String)
            .content_media_type("application/json")
            .content_schema(Some(reference::<T>(&mut schemas)));
        let event = ObjectBuilder::new().property("data", data).required("data");
        RouteDocs::new("text/event-stream", Content::new(Some(event)), schemas)
    }
}

impl Described<Download> for Download {
    fn describe(route: &Route) -> RouteDocs {
        RouteDocs::new(route.media_type, Content::default(), Vec::new())
    }
}

/// Adds the schemas of a type, and returns a reference to it. Generators name their types after such references.
fn reference<T: ToSchema>(schemas: &mut Schemas) -> RefOr<Schema> {
    T::schemas(schemas);

    // utoipa has no name for the argument of `Vec` or `Option`, and only one for all instances of a generic type.
    let paths = type_name::<T>().split(['<', '>']);
    let names = paths.filter_map(|path| path.rsplit("::").next());
    let name: String = names
        .skip_while(|name| ["Vec", "Option"].contains(name))
        .collect();
    let mut move_to_components = |schema: &mut RefOr<Schema>| {
        let inline = mem::replace(schema, Ref::from_schema_name(&name).into());
        schemas.extend(matches!(inline, RefOr::T(_)).then(|| (name.clone(), inline)));
    };

    let mut schema = T::schema();
    match (&*T::name(), &mut schema) {
        ("Vec", RefOr::T(Schema::Array(array))) => {
            if let ArrayItems::RefOrSchema(item) = &mut array.items {
                move_to_components(item);
            }
        }
        ("Option", RefOr::T(Schema::OneOf(variants))) => {
            let is_null = |variant: &RefOr<Schema>| matches!(variant, RefOr::T(Schema::Object(object)) if object.schema_type == Type::Null.into());
            let variants = variants
                .items
                .iter_mut()
                .filter(|variant| !is_null(variant));
            variants.for_each(move_to_components);
        }
        (_, schema) => move_to_components(schema),
    }
    schema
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

impl RouteDocs {
    const fn new(media_type: &'static str, response: Content, schemas: Schemas) -> Self {
        Self {
            parameters: Vec::new(),
            body: None,
            response: (media_type, response),
            schemas,
        }
    }

    /// Adds the parameters of the query.
    pub(super) fn query<T: IntoParams>(self) -> Self {
        Self {
            parameters: T::into_params(|| Some(ParameterIn::Query)),
            ..self
        }
    }

    /// Adds a JSON body.
    pub(super) fn body<T: ToSchema>(mut self) -> Self {
        self.body = Some(Content::new(Some(reference::<T>(&mut self.schemas))));
        for (_, schema) in &mut self.schemas {
            if let RefOr::T(Schema::OneOf(variants)) = schema {
                variants.items.iter_mut().for_each(deny_unknown_fields);
            }
        }
        self
    }
}
