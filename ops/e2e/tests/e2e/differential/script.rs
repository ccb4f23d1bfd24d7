//! The script format. A request is one line: Vault's status, the method, the path below `/v1/` and
//! an optional JSON body. Indented lines below it add to it, and `#` begins a comment line.
//!
//! ```text
//! 200 POST auth/token/create {"policies": ["default"]}
//!     save child /auth/client_token     $child is this value from now on, separately for each server
//!     same /auth/policies               both servers return the same value
//! 403 GET sys/mounts
//!     token $child                      in place of the root token; `none` sends no token
//!     header X-Vault-Wrap-TTL: 60
//!     retry                             repeats it until the status is right: for work in the background
//!     says permission denied            both bodies contain this text
//!     ignore /field                     fields whose pointer ends with this: they depend on the server
//!     differs 400 Heading               an intended difference: Conclave's status, and the bold
//!                                       words that begin its entry in docs/vault/compatibility.md
//! ```
//!
//! Scripts share the servers, so each uses mounts and names of its own.

use std::collections::BTreeMap;

use anyhow::{Context, bail};
use conclave_testkit::wait_for;

use crate::differential::compare::Response;
use crate::differential::server::Server;

/// One request, and what is expected of its responses.
#[derive(Default)]
pub(crate) struct Step {
    pub(crate) line: usize,
    pub(crate) status: u16,
    pub(crate) method: String,
    pub(crate) path: String,
    body: String,
    token: Option<String>,
    headers: Vec<String>,
    retry: bool,
    saves: Vec<(String, String)>,
    pub(crate) same: Vec<String>,
    pub(crate) says: Vec<String>,
    pub(crate) ignored: Vec<String>,
    pub(crate) differs: Option<(u16, String)>,
}

pub(crate) fn parse(text: &str) -> anyhow::Result<Vec<Step>> {
    let mut steps: Vec<Step> = Vec::new();
    for (line, text) in (1..).zip(text.lines()) {
        if text.trim().is_empty() || text.trim_start().starts_with('#') {
            continue;
        }
        let parsed = match steps.last_mut().filter(|_| text.starts_with(' ')) {
            Some(step) => step.add(text),
            None => Step::new(line, text).map(|step| steps.push(step)),
        };
        parsed.with_context(|| format!("line {line}"))?;
    }
    Ok(steps)
}

impl Step {
    fn new(line: usize, text: &str) -> anyhow::Result<Self> {
        let (status, rest) = first_word(text);
        let (method, rest) = first_word(&rest);
        let (path, body) = first_word(&rest);
        Ok(Self { line, status: status.parse()?, method, path, body, ..Self::default() })
    }

    fn add(&mut self, text: &str) -> anyhow::Result<()> {
        let (keyword, rest) = first_word(text);
        match keyword.as_str() {
            "token" => self.token = Some(rest),
            "retry" => self.retry = true,
            "header" => self.headers.push(rest),
            "save" => self.saves.push(first_word(&rest)),
            "same" => self.same.extend(rest.split_whitespace().map(str::to_owned)),
            "ignore" => self.ignored.extend(rest.split_whitespace().map(str::to_owned)),
            "says" => self.says.push(rest),
            "differs" => {
                let (status, heading) = first_word(&rest);
                self.differs = Some((status.parse()?, heading));
            }
            _ => bail!("unknown keyword {keyword:?}"),
        }
        Ok(())
    }
}

fn first_word(text: &str) -> (String, String) {
    let (word, rest) = text.trim().split_once(' ').unwrap_or((text.trim(), ""));
    (word.to_owned(), rest.trim().to_owned())
}

/// One server, and the values that a script has saved from it.
pub(crate) struct Session<'a> {
    server: &'a Server,
    saved: BTreeMap<String, String>,
}

impl<'a> Session<'a> {
    pub(crate) fn new(server: &'a Server) -> Self {
        Self { server, saved: BTreeMap::new() }
    }

    pub(crate) fn send(&mut self, step: &Step) -> anyhow::Result<Response> {
        let root = &self.server.node.api;
        let mut api = match step.token.as_deref() {
            None => root.clone(),
            Some("none") => root.with_token(""),
            Some(token) => root.with_token(&self.fill(token)),
        };
        for line in &step.headers {
            let (name, value) = line.split_once(": ").context("a header has a colon")?;
            api = api.with_header(name, &self.fill(value));
        }
        let (path, body) = (self.fill(&step.path), self.fill(&step.body));
        let send = || api.send_raw(&step.method, &path, &[], body.as_bytes()).map(Response::from);
        let mut response = send()?;
        if step.retry && response.status != step.status {
            response = wait_for(&path, || send().ok().filter(|again| again.status == step.status));
        }
        for (name, pointer) in &step.saves {
            let value = response.body.pointer(pointer).and_then(|value| value.as_str());
            let value = value.with_context(|| format!("no {pointer} in {}", response.body))?;
            // PEM goes into JSON bodies.
            self.saved.insert(format!("${name}"), value.replace('\n', "\\n"));
        }
        Ok(response)
    }

    /// In reverse order, so that `$token2` is replaced before `$token`.
    fn fill(&self, text: &str) -> String {
        let saved = self.saved.iter().rev();
        saved.fold(text.to_owned(), |text, (name, value)| text.replace(name, value))
    }
}
