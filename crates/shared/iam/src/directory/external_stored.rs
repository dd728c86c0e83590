//! The records of LDAP and OpenID users in format 3, which stores each group's name once.

use std::{collections::HashMap, sync::Arc};

use holdfast_types::codec::{CodecError, Reader, Writer};

use super::{
    external::{ExternalGroup, ExternalRecord, ExternalUser, ExternalUsers},
    fields::{read_all, read_claims, read_flag, read_text, write_all, write_claims, write_text},
};

pub(super) fn write(out: &mut Writer, records: &[(&Arc<str>, &ExternalRecord)]) {
    let mut names = Vec::new();
    let mut positions = HashMap::new();
    for user in records.iter().flat_map(|(_, record)| record.clients()) {
        for group in &user.groups {
            positions.entry(group.index).or_insert_with(|| {
                names.push(group.name.as_str());
                names.len() as u64 - 1
            });
        }
    }
    write_all(out, names.into_iter(), write_text);
    write_all(out, records.iter(), |out, (name, record)| {
        write_text(out, name);
        write_user(out, &record.user, &positions);
        write_all(out, record.other_clients.iter(), |out, user| write_user(out, user, &positions));
        out.varint(record.sessions_end_micros);
        out.u8(record.is_disabled.into());
        write_text(out, &record.namesake_id);
    });
}

fn write_user(out: &mut Writer, user: &ExternalUser, positions: &HashMap<usize, u64>) {
    out.u8(user.is_active.into());
    write_all(out, user.policies.iter(), |out, policy| write_text(out, policy));
    write_claims(out, &user.claims);
    write_all(out, user.groups.iter(), |out, group| {
        out.varint(positions[&group.index]);
    });
    write_text(out, &user.id);
    out.varint(user.token_micros);
}

/// Adds the records to `external`.
pub(super) fn read(from: &mut Reader<'_>, external: &mut ExternalUsers) -> Result<(), CodecError> {
    let groups: Vec<_> = read_all(from, |from| Ok(external.shared_group(read_text(from)?)))?;
    read_all(from, |from| {
        let name = Arc::<str>::from(read_text(from)?);
        let record = ExternalRecord {
            user: read_user(from, &groups)?,
            other_clients: read_all(from, |from| read_user(from, &groups))?,
            sessions_end_micros: from.varint()?,
            is_disabled: read_flag(from)?,
            namesake_id: read_text(from)?.to_owned(),
        };
        external.records.insert(name, record);
        Ok(())
    })
}

fn read_user(
    from: &mut Reader<'_>,
    groups: &[Arc<ExternalGroup>],
) -> Result<Arc<ExternalUser>, CodecError> {
    Ok(Arc::new(ExternalUser {
        is_active: read_flag(from)?,
        policies: read_all(from, |from| Ok(read_text(from)?.to_owned()))?,
        claims: read_claims(from)?,
        groups: read_all(from, |from| {
            let position = usize::try_from(from.varint()?).ok();
            position.and_then(|at| groups.get(at)).cloned().ok_or(CodecError::Unknown("group"))
        })?,
        id: read_text(from)?.to_owned(),
        token_micros: from.varint()?,
    }))
}
