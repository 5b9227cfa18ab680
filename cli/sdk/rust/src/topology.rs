//! What a cluster says about itself: the slot map, redirects, and where commands have their keys.

use std::collections::{HashMap, HashSet};

use redis::{Arg, Cmd, Value};

use crate::reply::{items, parse};

const SLOTS: u16 = 16384;
const SCRIPTS: [&str; 6] = ["eval", "evalsha", "eval_ro", "evalsha_ro", "fcall", "fcall_ro"];
pub(crate) const WHOLE_CLUSTER: [&str; 7] = ["scan", "keys", "dbsize", "randomkey", "flushdb", "flushall", "graph.list"];
/// These commands are safe to run twice, although they are not marked read-only.
const REPEATABLE: [&str; 8] =
    ["ping", "info", "cdc.read", "cdc.slot|advance", "cdc.slot|list", "mq|pop", "mq|extend", "temporal.snapshot_at"];

pub(crate) type Address = (String, u16);

/// CRC-16/XMODEM of the key, or of its hash tag if it has one.
pub(crate) fn key_slot(key: &[u8]) -> u16 {
    let tag = key.iter().position(|&byte| byte == b'{').and_then(|open| {
        let rest = &key[open + 1..];
        rest.iter().position(|&byte| byte == b'}').filter(|&length| length > 0).map(|length| &rest[..length])
    });
    let shift = |crc: u16, _| if crc & 0x8000 == 0 { crc << 1 } else { (crc << 1) ^ 0x1021 };
    tag.unwrap_or(key).iter().fold(0, |crc, &byte| (0..8).fold(crc ^ (u16::from(byte) << 8), shift)) % SLOTS
}

/// The slot and the node that an error like `MOVED 7 10.0.0.1:6379` names.
pub(crate) fn redirect(code: &str, text: &str) -> Option<(u16, Address)> {
    let (slot, node) = text.split_once(' ').filter(|_| matches!(code, "MOVED" | "ASK"))?;
    let (host, port) = node.rsplit_once(':')?;
    Some((slot.parse().ok()?, (host.trim_matches(['[', ']']).into(), port.parse().ok()?)))
}

#[derive(Default)]
pub(crate) struct SlotMap {
    /// First slot, last slot and primary, in the order of the slots.
    ranges: Vec<(u16, u16, Address)>,
    nodes: Vec<Address>,
}

impl SlotMap {
    /// Parses CLUSTER SLOTS. A node listed without a host is on `asked_host`.
    pub(crate) fn parse(reply: &Value, asked_host: &str) -> Self {
        let address = |member: &Value| {
            let [host, port, ..] = items(member) else { return None };
            let host = parse::<String>(host).ok().filter(|host| !host.is_empty() && host != "?");
            Some((host.unwrap_or_else(|| asked_host.into()), parse(port).ok()?))
        };
        let mut map = Self::default();
        for range in items(reply) {
            let [first, last, members @ ..] = items(range) else { continue };
            if let (Ok(first), Ok(last), Some(primary)) = (parse(first), parse(last), members.first().and_then(address)) {
                map.ranges.push((first, last, primary));
            }
            map.nodes.extend(members.iter().filter_map(address));
        }
        map.ranges.sort();
        map.nodes.sort();
        map.nodes.dedup();
        map
    }

    pub(crate) fn owner(&self, slot: u16) -> Option<&Address> {
        let (first, _, primary) = self.ranges.get(self.ranges.partition_point(|(_, last, _)| *last < slot))?;
        (*first <= slot).then_some(primary)
    }

    /// Takes note of a redirect, for a user who may not read the whole map.
    pub(crate) fn learn(&mut self, slot: u16, owner: &Address) {
        self.ranges.retain(|(first, last, _)| !(*first..=*last).contains(&slot));
        self.ranges.insert(self.ranges.partition_point(|(_, last, _)| *last < slot), (slot, slot, owner.clone()));
        if !self.nodes.contains(owner) {
            self.nodes.push(owner.clone());
        }
    }

    pub(crate) fn forget(&mut self, owner: &Address) {
        self.ranges.retain(|(_, _, primary)| primary != owner);
    }

    pub(crate) fn nodes(&self) -> &[Address] {
        &self.nodes
    }

    pub(crate) fn groups(&self) -> usize {
        self.ranges.iter().map(|(_, _, primary)| primary).collect::<HashSet<_>>().len()
    }
}

/// The first few arguments of a command, which include its first key.
pub(crate) fn words(command: &Cmd) -> Vec<&[u8]> {
    command.args_iter().take(6).map(|arg| if let Arg::Simple(word) = arg { word } else { b"0" }).collect()
}

/// Whether later commands depend on running on the same connection as this one.
pub(crate) fn sets_connection_state(command: &Cmd) -> bool {
    let is = |word: &[u8], name: &str| word.eq_ignore_ascii_case(name.as_bytes());
    let words = words(command);
    match words[..] {
        [name, ..] if (is(name, "txn") || is(name, "txn.begin")) && words.iter().any(|word| is(word, "withid")) => false,
        [name, verb, ..] if is(name, "txn") || is(name, "ws") => is(verb, "begin") || is(verb, "auth"),
        [name, ..] => ["auth", "multi", "txn.begin"].iter().any(|stateful| is(name, stateful)),
        [] => false,
    }
}

/// Whether the command sets an option that the client's other connections would lack.
pub(crate) fn sets_option(command: &Cmd) -> bool {
    let is = |word: &[u8], name: &str| word.eq_ignore_ascii_case(name.as_bytes());
    match words(command)[..] {
        [name, verb, _, ..] if is(name, "client") => is(verb, "durability") || is(verb, "no-touch"),
        [name, ..] => is(name, "select") || is(name, "reset"),
        [] => false,
    }
}

/// Whether the command counts the copies of its own connection's writes.
pub(crate) fn waits_for_copies(command: &Cmd) -> bool {
    words(command).first().is_some_and(|name| name.eq_ignore_ascii_case(b"wait") || name.eq_ignore_ascii_case(b"waitaof"))
}

/// What COMMAND INFO says about a command.
#[derive(Default)]
pub(crate) struct Spec {
    first_key: usize,
    repeatable: bool,
    subcommands: HashMap<String, Spec>,
}

impl Spec {
    pub(crate) fn parse(reply: &Value) -> Self {
        items(reply).first().and_then(Self::of_row).map(|(_, spec)| spec).unwrap_or_default()
    }

    fn of_row(row: &Value) -> Option<(String, Self)> {
        let [name, _, flags, first_key, _, _, _, _, _, subcommands, ..] = items(row) else { return None };
        let name = parse::<String>(name).ok()?.to_lowercase();
        let reads = items(flags).iter().any(|flag| parse::<String>(flag).is_ok_and(|flag| flag == "readonly"));
        let spec = Self {
            first_key: parse(first_key).ok()?,
            repeatable: reads || REPEATABLE.contains(&name.as_str()),
            subcommands: items(subcommands).iter().filter_map(Self::of_row).collect(),
        };
        Some((name.rsplit('|').next()?.into(), spec))
    }

    /// Returns the first key among `words`, and whether the command is safe to run twice.
    pub(crate) fn apply<'a>(&self, name: &str, words: &[&'a [u8]]) -> (Option<&'a [u8]>, bool) {
        let second = words.get(1).filter(|_| !self.subcommands.is_empty());
        let spec = second.and_then(|word| self.subcommands.get(&String::from_utf8_lossy(word).to_lowercase())).unwrap_or(self);
        let has_keys = SCRIPTS.contains(&name) && words.get(2).is_some_and(|count| *count != b"0");
        let at = if has_keys { 3 } else { spec.first_key };
        (words.get(at).copied().filter(|_| at > 0), spec.repeatable)
    }
}

#[test]
fn slots_are_those_of_redis() {
    let slots = ["123456789", "foo", "a{foo}b{c}", "{}foo", ""].map(|key| key_slot(key.as_bytes()));
    assert_eq!(slots, [12739, 12182, 12182, 9500, 0]);
}
