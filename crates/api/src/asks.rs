//! What operators can ask for. Each request is one row of [`ASKS`].
//!
//! The command line and its help, who is let in, the actions of the page and the
//! OpenAPI document are made from the rows. A new command is a row, a [`CommandId`] and a route in the
//! scheduler. The compiler names the CLI's dispatch that lacks it, and a test the missing route.

pub mod arg;
mod argument;
mod command_id;
mod given;
mod table;

pub use argument::{Argument, Kind, Sent, Typed};
pub use command_id::CommandId;
pub use given::Given;
pub use table::ASKS;

use crate::routes::{Answer, Content, Method, Who};

/// A request of operators. A text that a row does not have is empty. In paths and sentences,
/// `{name}` stands for an argument.
#[derive(Clone, Copy, Debug)]
pub struct Ask {
    /// What is typed. A last word `--name` or `<name>` is an argument: if it is given, this row
    /// counts in place of the one without that word.
    pub words: &'static str,
    /// Another last word, and whether the help shows it.
    pub alias: Option<(&'static str, bool)>,
    /// What it is for. The first paragraph can stand alone.
    pub about: &'static str,
    /// What can be given with it.
    pub arguments: &'static [Argument],
    /// Its method. HEAD goes with GET everywhere.
    pub method: Method,
    /// Its path.
    pub path: &'static str,
    /// Who may ask.
    pub who: Who,
    /// What it takes as a body.
    pub takes: Option<Content>,
    /// What its route answers, beside the refusals of all routes. Empty if it has no route of its own.
    pub answers: &'static [Answer],
    /// What people read when it is accepted.
    pub said: &'static str,
    /// Whether scripts read that sentence, too. Otherwise they get the JSON of the answer.
    pub is_said_to_scripts: bool,
    /// The plan that shows the progress, and that `--wait` follows.
    pub plan: &'static str,
    /// What becomes of data. The page has it confirmed.
    pub risk: &'static str,
    /// Its name in forms of the page, and its title there.
    pub button: Option<(&'static str, &'static str)>,
}

/// The row with these words.
///
/// # Panics
///
/// If there is none. The words come from the program, never from operators.
pub fn named(words: &str) -> &'static Ask {
    let found = ASKS.iter().find(|ask| ask.words == words);
    found.unwrap_or_else(|| panic!("the table of requests has no `{words}`"))
}

/// The rows that have a route of their own.
pub fn routes() -> impl Iterator<Item = &'static Ask> {
    ASKS.iter().filter(|ask| !ask.answers.is_empty())
}

/// A command of the command line, or a group of them.
const fn ask(words: &'static str, about: &'static str) -> Ask {
    Ask {
        words,
        alias: None,
        about,
        arguments: &[],
        method: Method::Get,
        path: "",
        who: Who::Writers,
        takes: None,
        answers: &[],
        said: "",
        is_said_to_scripts: false,
        plan: "",
        risk: "",
        button: None,
    }
}

/// What only the API has.
const fn api(about: &'static str) -> Ask {
    ask("", about)
}

impl Ask {
    /// The first paragraph of what it is for.
    pub fn summary(&self) -> &'static str {
        self.about.split("\n\n").next().unwrap_or_default()
    }

    /// All that it is for, and what becomes of data.
    pub fn description(&self) -> String {
        format!("{}\n\n{}", self.about, self.risk)
            .trim_end()
            .to_owned()
    }

    /// The words of its command, and the argument that selects this row.
    pub fn command(&self) -> (&'static str, Option<&'static str>) {
        match self.words.rsplit_once(' ') {
            Some((words, last)) if last.starts_with(['-', '<']) => {
                (words, Some(last.trim_matches(['-', '<', '>'])))
            }
            _ => (self.words, None),
        }
    }

    /// Its argument of this name.
    pub fn argument(&self, name: &str) -> Option<&'static Argument> {
        self.arguments.iter().find(|it| it.name == name)
    }

    /// Whether an argument is a part of the path.
    pub fn has_in_path(&self, argument: &Argument) -> bool {
        self.path.contains(&format!("{{{}}}", argument.name))
    }

    /// The arguments that are sent in the query under their own names.
    pub fn query_parameters(&self) -> impl Iterator<Item = &'static Argument> {
        let all = self.arguments.iter();
        all.filter(|it| it.sent == Sent::Url && !self.has_in_path(it))
    }

    /// It is sent there. Without [`Ask::answers`], that is the route of another row.
    const fn at(mut self, method: Method, path: &'static str, who: Who) -> Self {
        (self.method, self.path, self.who) = (method, path, who);
        self
    }

    const fn answers(self, answers: &'static [Answer]) -> Self {
        Ask { answers, ..self }
    }

    /// It has a route for all readers.
    const fn reads(self, path: &'static str, answers: &'static [Answer]) -> Self {
        self.at(Method::Get, path, Who::Readers).answers(answers)
    }

    const fn with(self, arguments: &'static [Argument]) -> Self {
        Ask { arguments, ..self }
    }

    const fn takes(mut self, content: Content) -> Self {
        self.takes = Some(content);
        self
    }

    const fn alias(mut self, word: &'static str) -> Self {
        self.alias = Some((word, false));
        self
    }

    const fn shown_alias(mut self, word: &'static str) -> Self {
        self.alias = Some((word, true));
        self
    }

    const fn said(self, said: &'static str) -> Self {
        Ask { said, ..self }
    }

    const fn said_to_all(mut self, said: &'static str) -> Self {
        self.is_said_to_scripts = true;
        self.said(said)
    }

    const fn follows(self, plan: &'static str) -> Self {
        Ask { plan, ..self }
    }

    const fn risk(self, risk: &'static str) -> Self {
        Ask { risk, ..self }
    }

    const fn button(mut self, name: &'static str, title: &'static str) -> Self {
        self.button = Some((name, title));
        self
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn nothing_is_there_twice() {
        let words = ASKS.iter().map(|it| ("words", it.words));
        let buttons = ASKS.iter().filter_map(|it| Some(("button", it.button?.0)));
        let routes = routes().map(|it| (it.method.as_str(), it.path));
        let mut seen = BTreeSet::new();
        for key in words.chain(buttons).chain(routes) {
            assert!(key.1.is_empty() || seen.insert(key), "{key:?}");
        }
    }

    #[test]
    fn rows_have_the_arguments_that_they_name() {
        for ask in ASKS {
            assert!(ask.summary().ends_with('.'), "{ask:?}");
            let all = ask.arguments.iter();
            let given = all.fold(Given::to(ask), |given, it| given.with(it.name, "x"));
            for text in [ask.path, ask.said, ask.button.unwrap_or_default().1] {
                assert!(!given.fill(text).contains('{'), "{text}");
            }
            assert!(ask.command().1.is_none_or(|it| ask.argument(it).is_some()));
            let waits = ask.argument("wait").is_some();
            assert!(!waits || !ask.plan.is_empty(), "{}", ask.words);
        }
    }

    /// The scheduler refuses a query parameter that the row of the route lacks.
    #[test]
    fn every_path_leads_to_a_route_that_accepts_its_people_and_its_query() {
        for ask in ASKS.iter().filter(|it| !it.path.is_empty()) {
            let mut sent: Vec<&str> = ask.query_parameters().map(|it| it.name).collect();
            for argument in ask.arguments {
                if let Sent::ValueOf(parameter) = argument.sent {
                    sent.push(parameter);
                }
            }
            let fits = |route: &Ask| {
                let (theirs, ours) = (route.path.split('/'), ask.path.split('/'));
                let is_known =
                    |name: &&str| route.query_parameters().any(|it| it.name == *name);
                theirs.clone().count() == ours.clone().count()
                    && theirs.zip(ours).all(|(a, b)| a == b || a.starts_with('{'))
                    && route.method == ask.method
                    && route.who <= ask.who
                    && sent.iter().all(is_known)
            };
            assert!(routes().any(fits), "{}", ask.words);
        }
    }
}
