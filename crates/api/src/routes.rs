//! The terms in which [`crate::asks`] describes a route: its method, whom it lets in, and what it
//! answers.

use std::collections::BTreeMap;

use schemars::{JsonSchema, Schema, SchemaGenerator};

use self::Method::{Delete, Get, Post, Put};
use crate::agents::AgentCommandResult;
use crate::backups::Backup;
use crate::configurations::{ChangePreview, ChangeRefused, ServiceSpec};
use crate::debug::{DebugOffers, InvalidInput};
use crate::keys::{KeyLine, PartialRestore};
use crate::logs::Log;
use crate::{EventList, Message, PlanInfo, PodCommandResult, Problem};

/// An HTTP method.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Method {
    /// Reads.
    Get,
    /// Changes something.
    Post,
    /// Puts something in the place of what was there.
    Put,
    /// Takes something back.
    Delete,
}

impl Method {
    /// As OpenAPI writes it.
    pub fn as_str(self) -> &'static str {
        match self {
            Get => "get",
            Post => "post",
            Put => "put",
            Delete => "delete",
        }
    }
}

/// Whom a route answers, and what a token allows. Each may do what those before may.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Who {
    /// Everybody, without a token.
    Anyone,
    /// Whoever has a token.
    Readers,
    /// Those who run the service.
    Operators,
    /// Those who may also change options, and read or delete the data of all clients.
    Writers,
}

/// One kind of answer.
#[derive(Clone, Copy, Debug)]
pub struct Answer {
    /// The HTTP status, or `default` for all others.
    pub status: &'static str,
    /// What it means.
    pub meaning: &'static str,
    /// What comes with it.
    pub body: &'static [Content],
}

/// A body.
#[derive(Clone, Copy, Debug)]
pub enum Content {
    /// JSON of a type.
    Json(fn(&mut SchemaGenerator) -> Schema),
    /// The same in each line.
    Lines(fn(&mut SchemaGenerator) -> Schema),
    /// Text for people.
    Text,
    /// Anything, of this media type.
    Other(&'static str),
}

/// The schema of a type.
fn of<T: JsonSchema>(generator: &mut SchemaGenerator) -> Schema {
    generator.subschema_for::<T>()
}

pub(crate) const fn json<T: JsonSchema>() -> Content {
    Content::Json(of::<T>)
}

pub(crate) const fn answer(
    status: &'static str,
    meaning: &'static str,
    body: &'static [Content],
) -> Answer {
    Answer {
        status,
        meaning,
        body,
    }
}

/// An answer with JSON of a type.
pub(crate) const fn gives<T: JsonSchema>(
    status: &'static str,
    meaning: &'static str,
) -> Answer {
    answer(status, meaning, &[Content::Json(of::<T>)])
}

/// A refusal with a code for programs.
pub(crate) const fn refuses(status: &'static str, meaning: &'static str) -> Answer {
    gives::<Problem>(status, meaning)
}

/// An answer in plain text.
pub(crate) const fn says(status: &'static str, meaning: &'static str) -> Answer {
    answer(status, meaning, &[Content::Text])
}

/// A refusal as the SDK has it, or one of ours.
pub(crate) const fn says_or_refuses(
    status: &'static str,
    meaning: &'static str,
) -> Answer {
    answer(
        status,
        meaning,
        &[Content::Text, Content::Json(of::<Problem>)],
    )
}

/// The SDK's debug routes report a wrong query with status 200.
pub(crate) const fn gives_or_invalid_input<T: JsonSchema>() -> Answer {
    answer(
        "200",
        "The plans, or what is wrong with the query.",
        const { &[json::<T>(), json::<InvalidInput>()] },
    )
}

pub(crate) const NAMES: &[Answer] = &[gives::<Vec<String>>("200", "The names, sorted.")];

pub(crate) const LIST_OF_ONE: Answer =
    gives::<Vec<String>>("200", "A list with one entry.");

pub(crate) const A_PLAN: &[Answer] = &[
    gives::<PlanInfo>("200", "The plan is complete."),
    gives::<PlanInfo>("202", "The plan is not complete."),
    says("404", "There is no such plan."),
    gives::<PlanInfo>("417", "The plan has errors."),
];

pub(crate) const PLAN_COMMAND: &[Answer] = &[
    gives::<Message>("200", "Taken."),
    says("208", "Nothing to do."),
    says("400", "The query or the parameters are wrong."),
    says_or_refuses("404", "There is no such plan, phase, step or command."),
    says_or_refuses("409", "Not possible for this plan, or not now."),
];

pub(crate) const POD_NOT_FOUND: Answer = says("404", "There is no such pod.");

pub(crate) const POD_COMMAND: &[Answer] = &[
    gives::<PodCommandResult>("200", "Accepted and stored; it is carried out next."),
    says("400", "The query or the list of tasks is wrong."),
    POD_NOT_FOUND,
    refuses("409", "Not possible in the pod's current state."),
];

pub(crate) const AGENT_COMMAND: &[Answer] = &[
    gives::<AgentCommandResult>("200", "Accepted and stored, or what would be done."),
    refuses("409", "No pod is there, or it cannot be done now."),
];

pub(crate) const MAY_DELETE: &[Answer] = &[
    gives::<AgentCommandResult>("200", "It may be deleted."),
    refuses(
        "409",
        "Not now: what is there, or not known. With the code `not_yet`, ask again.",
    ),
];

pub(crate) const THE_SPEC: Answer = gives::<ServiceSpec>("200", "The configuration.");

pub(crate) const TARGET_CHANGE: &[Answer] = &[
    gives::<ChangePreview>(
        "200",
        "Accepted and stored, or what would be. The header `ETag` is the target's id; \
         `If-Match` with an id makes sure that nobody else has changed it meanwhile.",
    ),
    gives::<ChangeRefused>("400", "The options cannot be parsed, or are invalid."),
    gives::<ChangeRefused>(
        "409",
        "The change is refused, or the options are managed elsewhere.",
    ),
    refuses(
        "412",
        "`If-Match` names another target than the current one.",
    ),
    refuses("413", "More than 1 MB."),
];

pub(crate) const SPEC: &[Answer] = &[
    THE_SPEC,
    says("400", "That is no id."),
    says("404", "There is no such configuration."),
];

pub(crate) const EVENTS: &[Answer] = &[
    answer(
        "200",
        "Events, oldest first. Followed, each is a server-sent event with its \
         sequence as the id and an `Event` as data; an event named `missed` with a \
         `Missed` as data says that some are gone. `Accept: text/event-stream` counts as \
         `follow`, and `Last-Event-ID` in place of `since`.",
        &[json::<EventList>(), Content::Other("text/event-stream")],
    ),
    refuses("503", "Too many event streams are open."),
];

pub(crate) const LOG: &[Answer] = &[
    gives::<Log>("200", "A part of the log."),
    says_or_refuses("404", "There is no such pod, or its log was deleted."),
    refuses("409", "The pod is not launched yet."),
    refuses("503", "The agent does not answer, or refuses it."),
];

pub(crate) const OFFERS: &[Answer] =
    &[gives::<DebugOffers>("200", "Counts and outcomes.")];

pub(crate) const NO_MASTER: Answer =
    refuses("503", "The Mesos master does not answer, or refuses it.");

pub(crate) const NO_TLS: Answer = refuses("404", "The cluster has no TLS.");
pub(crate) const CERTIFICATE_REFUSED: Answer =
    refuses("409", "The CAs cannot be used now.");

pub(crate) const NO_BACKUP: Answer = refuses("404", "There is no such backup.");
pub(crate) const NO_STORE: Answer =
    refuses("503", "The store does not answer, or refuses it.");
pub(crate) const BACKUP: &[Answer] =
    &[gives::<Backup>("200", "The backup."), NO_BACKUP, NO_STORE];

pub(crate) const KEY_LINES: Answer = answer(
    "200",
    "One object in each line. The answer is complete only if the last one is `end`.",
    &[Content::Lines(of::<KeyLine>)],
);
pub(crate) const KEYS: &[Answer] = &[KEY_LINES, NO_BACKUP, NO_STORE];
pub(crate) const DELETED_BACKUP: &[Answer] = &[
    gives::<Backup>("200", "The deleted backup."),
    NO_BACKUP,
    refuses("409", "The backup is being verified or restored."),
    NO_STORE,
];
pub(crate) const PARTIAL_RESTORE: &[Answer] = &[
    gives::<PartialRestore>("200", "The newest partial restore."),
    refuses("404", "There was none."),
];

pub(crate) const SNAPSHOT: &[Answer] = &[
    answer(
        "200",
        "The database file, and behind it its SHA-256 in 32 bytes, as etcd's tools \
         take it. Headers: `Etcd-Snapshot-Revision` (it holds at least this), \
         `Etcd-Snapshot-Member`, `Etcd-Snapshot-Pod`, `Etcd-Snapshot-Version`, and a \
         file name in `Content-Disposition`. A truncated response is not a valid snapshot.",
        BYTES,
    ),
    refuses("429", "Other snapshots are in progress; retry later."),
    refuses("503", "No member can give one now; the message says why."),
];

pub(crate) const HTML: &[Answer] = &[
    answer("200", "The document.", &[Content::Other("text/html")]),
    answer("304", "`If-None-Match` names what would be sent.", &[]),
];

pub(crate) const LEADS: &[Answer] = &[answer("303", "Redirects to the web UI.", &[])];

pub(crate) const DONE: &[Answer] = &[
    answer("200", "What would change.", &[Content::Other("text/html")]),
    answer("303", "Done. Redirects to the web UI.", &[]),
];

pub(crate) const BYTES: &[Content] = &[Content::Other("application/octet-stream")];

pub(crate) const FORM: Content = Content::Other("application/x-www-form-urlencoded");

/// What plans take: a JSON object of environment variables.
pub(crate) const VARIABLES: Content = json::<BTreeMap<String, String>>();
