//! Creates, reads, updates and deletes prepared queries.

use serde_json::{Map, Value};
use uuid::Uuid;
use weft_model::ServiceName;
use weft_model::names::parse_uuid;
use weft_model::prepared_query::PreparedQuery;
use weft_model::{Command, ErrorCode, SessionId};
use weft_state::StateView;

use super::authorize;
use crate::answer::{Answer, ApiResult};
use crate::body;
use crate::call::ApiCall;
use crate::error::ApiError;
use crate::wire::Identified;
use crate::wire::prepared_query::QueryRows;

const DECODE_FAILED: &str = "Request decode failed";

/// Lists all queries.
pub(crate) fn list(call: &ApiCall, view: &StateView<'_>) -> ApiResult {
    let mut queries = view.queries();
    authorize::filter(call, view, &mut queries)?;
    Ok(Answer::json(QueryRows(queries)))
}

/// Returns a prepared query, as a list.
pub(crate) fn get(call: &ApiCall, view: &StateView<'_>) -> ApiResult {
    call.bearer(view.state())?;
    call.mark_authorized();
    match view.query(id(call, "")?) {
        Some(query) => Ok(Answer::json(QueryRows(vec![authorize::read(call, view, query)?]))),
        // A missing prepared query is an `Ok` response with status 404, so that the response carries the index and a
        // blocking query can wait for it.
        None => Ok(ApiError::not_found("Query not found").into()),
    }
}

/// Creates a prepared query with a new ID.
pub(crate) async fn create(call: ApiCall) -> ApiResult {
    let (named, mut query) = request(&call)?;
    if !named.is_empty() {
        return Err(ApiError::invalid("ID", "ID must be empty when creating a new prepared query"));
    }
    query.id = Uuid::new_v4();
    query.validate().map_err(ApiError::rejected)?;
    authorize::write(&call, &query)?;
    let id = query.id.to_string();
    call.propose(Command::QueryCreate(Box::new(query))).await?;
    Ok(Answer::json(Identified { id }))
}

/// Replaces the prepared query whose ID is in the path. An ID in the body is ignored.
pub(crate) async fn update(call: ApiCall) -> ApiResult {
    let (_, mut query) = request(&call)?;
    query.id = id(&call, "Prepared Query lookup failed: ")?;
    query.validate().map_err(ApiError::rejected)?;
    authorize::write(&call, &query)?;
    authorize::write_former(&call, query.id)?;
    call.propose(Command::QueryUpdate(Box::new(query))).await?;
    Ok(Answer::empty())
}

/// Deletes a query.
pub(crate) async fn delete(call: ApiCall) -> ApiResult {
    let id = id(&call, "Prepared Query lookup failed: ")?;
    authorize::write_former(&call, id)?;
    call.propose(Command::QueryDelete(id)).await?;
    Ok(Answer::empty())
}

fn id(call: &ApiCall, prefix: &str) -> Result<Uuid, ApiError> {
    parse_uuid(&call.rest).map_err(|error| {
        ApiError::of(ErrorCode::InvalidUuid, format!("{prefix}failed prepared query lookup: {error}"))
            .field(call.path_field())
    })
}

/// Parses the request body. Returns its `ID` field and the prepared query.
fn request(call: &ApiCall) -> Result<(String, PreparedQuery), ApiError> {
    let mut document = call.json(DECODE_FAILED)?;

    let mut id = String::new();
    let mut session = String::new();
    let mut namespace = String::new();
    if let Some(fields) = document.as_object_mut() {
        id = take_text(fields, "ID");
        session = take_text(fields, "Session");
        if let Some((_, Value::Object(service))) =
            fields.iter_mut().find(|(key, _)| key.eq_ignore_ascii_case("Service"))
        {
            namespace = take_text(service, "Namespace");
        }
        // Remove the index fields of a response, which clients may send back.
        fields.retain(|field, _| !["CreateIndex", "ModifyIndex"].iter().any(|known| known.eq_ignore_ascii_case(field)));
    }

    let mut query: PreparedQuery = body::decode_value(document, DECODE_FAILED)?;
    query.service.service = ServiceName::new(&call.scope.or_field(&namespace)?, query.service.service.as_str());
    if !session.is_empty() {
        let session = parse_uuid(&session).map_err(|error| {
            ApiError::of(ErrorCode::InvalidUuid, format!("invalid session: {error}")).field("Session")
        })?;
        query.session = Some(SessionId(session));
    }
    Ok((id, query))
}

/// Removes a text field from the document and returns the text, which need not be a valid ID. A field of another type
/// stays in the document, so that the decoder refuses it.
fn take_text(fields: &mut Map<String, Value>, name: &str) -> String {
    let key = fields.iter().find(|(key, value)| key.eq_ignore_ascii_case(name) && value.is_string());
    let Some(key) = key.map(|(key, _)| key.clone()) else { return String::new() };
    fields.shift_remove(&key).as_ref().and_then(Value::as_str).unwrap_or_default().to_owned()
}
