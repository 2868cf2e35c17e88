//! What `klamm group describe` shows of a Streams group.

use std::io::{self, Write};

use klamm_client::GroupDescription;
use serde::Serialize;

use super::describe::MemberRow;
use crate::output::columns::{Columns, ids, or_hyphen, printable};
use crate::output::{Format, json};

/// A member, in JSON.
#[derive(Serialize)]
struct StreamsMemberRow<'a> {
    #[serde(flatten)]
    member: MemberRow<'a>,
    process: &'a str,
    active_tasks: &'a [String],
    standby_tasks: &'a [String],
    warmup_tasks: &'a [String],
}

pub(super) fn print_members(
    group: &GroupDescription,
    format: Format,
    stdout: &mut impl Write,
) -> io::Result<()> {
    let mut rows = group.members.iter().filter_map(|member| {
        let streams = member.streams.as_ref()?;
        Some(StreamsMemberRow {
            member: MemberRow::new(group, member),
            process: &streams.process,
            active_tasks: &streams.active_tasks,
            standby_tasks: &streams.standby_tasks,
            warmup_tasks: &streams.warmup_tasks,
        })
    });
    if format == Format::Json {
        return rows.try_for_each(|row| json::line(stdout, &row));
    }
    let has_warmups = rows.clone().any(|row| !row.warmup_tasks.is_empty());
    let titles = ["MEMBER", "INSTANCE", "PROCESS", "CLIENT", "HOST", "ACTIVE", "STANDBY", "WARM-UP"];
    let mut columns = Columns::new(titles).only_if(has_warmups, &["WARM-UP"]);
    for row in rows {
        let cells = [
            row.member.member,
            &or_hyphen(row.member.instance),
            row.process,
            row.member.client_id,
            row.member.host,
            &ids(row.active_tasks),
            &ids(row.standby_tasks),
            &ids(row.warmup_tasks),
        ];
        columns.row(cells.map(printable));
    }
    columns.print(stdout)
}
