//! `sys/access/policy-holders`: the subjects that name some policies, which need not exist.

use std::collections::BTreeSet;

use conclave_kernel::endpoint::Context;
use conclave_kernel::{Error, Response};
use conclave_mount::fields::{Integer, StringList};
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::json;

use crate::directory::{Directory, Holders};
use crate::page::Page;
use crate::reader::Reader;
use crate::roles;
use crate::subject::{KINDS, assignable};

#[derive(Deserialize, JsonSchema)]
pub(crate) struct Body {
    /// The names of the policies.
    policies: StringList,
    /// The `next` value of the previous page.
    after: Option<String>,
    /// The page size, up to 10,000. Defaults to 1,000.
    limit: Option<Integer>,
}

pub(crate) async fn serve(cx: &mut Context<'_>, body: Body) -> Result<Response, Error> {
    let mut page = Page::new(&KINDS, body.after, body.limit)?;
    let names: BTreeSet<_> = body.policies.0.iter().map(|name| name.to_lowercase()).collect();
    let home = cx.call.location.namespace.clone();
    let reader = &mut Reader::for_request(cx, page.memory()).await?;
    let directory = Directory::load(reader, &names).await?;
    let mut roles = roles::load(reader, None).await?;
    for role in &mut roles {
        // A loaded token role has only the policies that exist.
        if let Some(record) = role.role.as_ref().and_then(|role| role.record.as_ref()) {
            role.direct_policies.extend(assignable(record.allowed_policies.clone()));
            role.policies.extend(role.direct_policies.iter().cloned());
        }
    }
    let roles = directory.roles(reader, roles).await?;
    roles::warn_of_unknown(reader, &home.path, &mut page).await?;
    let mut holders = Holders::new(&directory, names.clone(), roles);
    holders.add_batch_tokens(reader, &mut page).await?;
    while let Some(subject) = holders.next(reader).await? {
        if subject.direct_policies.iter().any(|policy| names.contains(policy)) {
            page.try_add(subject.kind.name(), &[&subject.name, &subject.id], || {
                Ok(subject.view(&home.path, &subject.aliases(&mut reader.tx)?))
            })?;
        }
    }
    let summary = json!({"complete": page.is_complete});
    page.into_response("subjects", summary)
}
