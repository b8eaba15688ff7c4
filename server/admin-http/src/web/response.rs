//! Extraction of query parameters, and JSON responses.

use axum::Json;
use axum::extract::Query;
use axum::extract::rejection::QueryRejection;
use axum::http::header;
use axum::response::{IntoResponse, Response};
use kvorum_admin::AdminError;
use kvorum_admin_api::Empty;
use serde::Serialize;

use crate::error::ApiError;

pub(crate) fn parameters<T>(query: Result<Query<T>, QueryRejection>) -> Result<T, ApiError> {
    query
        .map(|Query(parameters)| parameters)
        .map_err(|rejection| ApiError::invalid(rejection.body_text()))
}

/// Converts the result of an operation to its response.
pub(crate) fn respond(result: Result<impl Serialize, AdminError>) -> Result<Response, ApiError> {
    Ok(json_response(&result?))
}

/// Like [`respond`], for an operation without a result.
pub(crate) fn respond_empty(result: Result<(), AdminError>) -> Result<Response, ApiError> {
    respond(result.map(|()| Empty {}))
}

pub(crate) fn json_response(body: &impl Serialize) -> Response {
    ([(header::CACHE_CONTROL, "no-store")], Json(body)).into_response()
}
