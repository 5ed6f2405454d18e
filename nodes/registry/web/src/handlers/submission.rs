//! The one way of all forms that may change something: each is carried out once, however often it is sent.
//!
//! ```text
//! read ──▶ check the session and the rights ──▶ claim its receipt ──▶ carry it out ──▶ keep the result
//!                                                      │                    └──▶ after a question or a refusal, release it
//!                                                      └──▶ answer with the first result
//! ```

use std::convert::Infallible;
use std::sync::Arc;
use std::time::SystemTime;

use axum::body::{Body, Bytes};
use futures::channel::mpsc;
use futures::{FutureExt as _, StreamExt as _};
use http::{Response, StatusCode, header};
use roadstead_content::RegistryError;
use roadstead_http_server::body::Body as Incoming;
use roadstead_oci::Name;
use roadstead_util::LogContext;

use super::background::even_without_visitor;
use super::form::{self, Form};
use super::tokens::TokenPage;
use super::{
    PageError, PageResult, Visit, Web, deletion, error_response, html_response, message, page,
    redirect, restore, retention, see_other, session, space,
};
use crate::format::age;
use crate::frame::RelatedPage;
use crate::path::PagePath;
use crate::receipts::{Claim, EarlierSending, FormResult, Receipt};
use crate::render;
use crate::views::message::RepetitionNote;

/// The place in `base.html` for the note about a repetition.
const NOTE_PLACE: &str = "<!-- repeated -->";

const UNFINISHED: &str = "This form was already sent, and is carried out only once. Its result is not known yet: reload \
                          this page in a moment. If no result appears, the registry was interrupted; look at the present \
                          state before you send a new form.";

/// A form whose visitor has the right to send it.
enum Change {
    Deletion(Name),
    Restoration(Name),
    Retention,
    Collection,
    EndOfUndo(Name),
    Token,
}

/// Marks a response that only asks the visitor.
#[derive(Debug, Clone, Copy)]
struct Question;

/// A page that asks before a change. Its form is not used up.
pub(super) fn question(view: &impl askama::Template) -> Response<Body> {
    let mut response = page(view);
    response.extensions_mut().insert(Question);
    response
}

/// `admitted` is the refusal of a visitor who may see no page.
pub(super) async fn answer(
    mut visit: Visit,
    web: &Web,
    path: &PagePath,
    admitted: Result<(), PageError>,
    body: Incoming,
) -> Response<Body> {
    let form = match Form::read(&visit, body).await {
        Ok(form) => form,
        Err(error) => return error_response(&visit.frame, "/", error),
    };
    visit.frame.related = related_pages(path, &form);

    let frame = visit.frame.clone();
    let answered = match admitted {
        Ok(()) => submit(visit, web, path, form).await,
        Err(refusal) => Err(refusal),
    };

    let then = frame.related.first().map_or("/", |page| &page.path);
    match answered {
        Ok(response) => response,
        Err(PageError::LoginNeeded) => redirect(&frame, &session::login_after_form(then)),
        Err(error) => error_response(&frame, then, error),
    }
}

/// The pages that show whether a form has taken effect. The first one offers it again.
fn related_pages(path: &PagePath, form: &Form) -> Vec<RelatedPage> {
    let link = |label: &str, path: &PagePath| RelatedPage {
        label: label.to_owned(),
        path: path.to_string(),
    };
    let repository = |name: &Name| link(name.as_str(), &PagePath::Repository(name.clone()));
    let history = |name: &Name| link("History", &PagePath::History(name.clone(), None));

    match (path, form.field("name").parse::<Name>()) {
        (PagePath::Delete, Ok(name)) => vec![repository(&name), history(&name)],
        (PagePath::Restore, Ok(name)) => vec![history(&name), repository(&name)],
        (PagePath::Retention, _) => vec![link("Retention", path)],
        (PagePath::Usage, _) => vec![link("Usage", path)],
        (PagePath::Tokens, _) => vec![link("Tokens", path)],
        _ => Vec::new(),
    }
}

async fn submit(mut visit: Visit, web: &Web, path: &PagePath, form: Form) -> PageResult {
    let user = visit.request.user();
    if !form.is_for(&visit.api, user) {
        let has_lost_session = user.is_none() && visit.frame.has_login;
        return Err(if has_lost_session {
            PageError::LoginNeeded
        } else {
            form::stale()
        });
    }
    let id = form.id(&visit.api).ok_or_else(form::stale)?;
    let change = Change::permitted(&visit, path, &form)?;

    let (id_text, path_text) = (id.to_string(), path.to_string());
    let sender = [id_text.as_str(), user.unwrap_or_default(), &path_text];
    let fields = form.request().flat_map(<[&str; 2]>::from);
    let receipt = Receipt::new(id.day, sender.into_iter().chain(fields));
    let receipt = receipt.map_err(RegistryError::from)?;

    // A question keeps the id of its form. So after Back and a reload, its confirmation is still the same form.
    visit.frame.form_id = id_text;

    let api = Arc::clone(&visit.api);
    let web = web.clone();
    let work = async move { carry_out_once(&visit, &web, &form, change, receipt).await };
    even_without_visitor(api, work.boxed()).await
}

async fn carry_out_once(
    visit: &Visit,
    web: &Web,
    form: &Form,
    change: Change,
    receipt: Receipt,
) -> PageResult {
    let claimed = web.receipts.claim(receipt, visit.backend().is_read_only());
    let claim = match claimed.boxed().await.map_err(RegistryError::from)? {
        Ok(claim) => claim,
        Err(earlier) => return Ok(earlier_answer(visit, earlier)),
    };

    match change.carry_out(visit, web, form).await {
        Ok(response) if is_result(&response) => Ok(keeping(visit, web, claim, response)),
        unchanged => {
            claim.release().await;
            unchanged
        }
    }
}

impl Change {
    fn permitted(visit: &Visit, path: &PagePath, form: &Form) -> Result<Self, PageError> {
        match path {
            PagePath::Delete => deletion::permit(visit, form).map(Self::Deletion),
            PagePath::Restore => restore::permit(visit, form).map(Self::Restoration),
            PagePath::Retention if visit.frame.shows_space() => Ok(Self::Retention),
            PagePath::Usage if visit.frame.shows_space() && visit.is_removal_on() => {
                match form.field("forget") {
                    "" => space::permit_collection(visit).map(|()| Self::Collection),
                    name => space::permit_end_of_undo(visit, name).map(Self::EndOfUndo),
                }
            }
            PagePath::Tokens => TokenPage::admit(visit).map(|_page| Self::Token),
            _ => Err(PageError::refused(
                StatusCode::METHOD_NOT_ALLOWED,
                "This did not work",
                "This page takes no such form from you. Your rights or the registry's settings may have changed.",
            )),
        }
    }

    async fn carry_out(self, visit: &Visit, web: &Web, form: &Form) -> PageResult {
        match self {
            Self::Deletion(name) => deletion::answer(visit, web, name, form).boxed().await,
            Self::Restoration(name) => restore::answer(visit, web, name, form).boxed().await,
            Self::Retention => retention::answer(visit, web, form).boxed().await,
            Self::Collection => space::collect(visit, web, form),
            Self::EndOfUndo(name) => space::end_undo(visit, web, name, form).boxed().await,
            Self::Token => super::tokens::answer(visit, web, form).boxed().await,
        }
    }
}

fn is_result(response: &Response<Body>) -> bool {
    let status = response.status();
    let is_question = response.extensions().get::<Question>().is_some();
    (status.is_success() || status.is_redirection()) && !is_question
}

/// Passes the response on as it grows, and keeps the whole of it in the receipt.
fn keeping(visit: &Visit, web: &Web, claim: Claim, response: Response<Body>) -> Response<Body> {
    let (head, body) = response.into_parts();
    let location = head.headers.get(header::LOCATION);
    let location = location.and_then(|value| value.to_str().ok());
    let mut result = FormResult {
        at: visit.frame.now.into(),
        status: head.status.as_u16(),
        location: location.map(str::to_owned),
        html: String::new(),
    };

    let (sender, passed_on) = mpsc::unbounded::<Result<Bytes, Infallible>>();
    let receipts = Arc::clone(&web.receipts);
    let today = form::today(&visit.api);
    let keep = async move {
        let mut pieces = body.into_data_stream();
        let mut html = Vec::new();
        while let Some(Ok(piece)) = pieces.next().await {
            html.extend_from_slice(&piece);
            sender.unbounded_send(Ok(piece)).ok();
        }

        result.html = String::from_utf8_lossy(&html).into_owned();
        claim.keep(&result).await;
        drop(sender);
        receipts.remove_old(today).await;
    };

    let background = visit.backend().background();
    background.spawn(LogContext::current().around(keep.boxed()));
    Response::from_parts(head, Body::from_stream(passed_on))
}

fn earlier_answer(visit: &Visit, earlier: EarlierSending) -> Response<Body> {
    let EarlierSending::Finished(result) = earlier else {
        return message(
            &visit.frame,
            StatusCode::ACCEPTED,
            "In progress",
            UNFINISHED,
        );
    };
    if let Some(location) = &result.location {
        return see_other(location);
    }

    let note = render(&RepetitionNote {
        age: age(visit.frame.now, SystemTime::from(result.at)),
    });
    let status = StatusCode::from_u16(result.status).unwrap_or_default();
    html_response(status, result.html.replacen(NOTE_PLACE, &note, 1))
}
