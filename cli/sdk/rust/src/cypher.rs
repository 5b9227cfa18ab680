//! Encodes Cypher parameters, and decodes compact replies, in which each value has a type code, and labels and property names are
//! numbers.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use redis::{ErrorKind, Value};

use crate::Result;
use crate::encoding::backslash;
use crate::reply::{items, parse, unexpected};

const BOOLEAN: i64 = 4;
const DOUBLE: i64 = 5;
const ARRAY: i64 = 6;
const EDGE: i64 = 7;
const NODE: i64 = 8;
const PATH: i64 = 9;
const MAP: i64 = 10;
const POINT: i64 = 11;
const VECTOR: i64 = 12;

/// Values by name.
pub type Properties = BTreeMap<String, GraphValue>;

/// A node that a query returned.
#[derive(Debug, Clone, PartialEq)]
pub struct GraphNode {
    pub id: i64,
    pub labels: Vec<String>,
    pub properties: Properties,
}

/// An edge that a query returned.
#[derive(Debug, Clone, PartialEq)]
pub struct GraphEdge {
    pub id: i64,
    pub edge_type: String,
    pub src: i64,
    pub dst: i64,
    pub properties: Properties,
}

/// A parameter or a cell of a result. Points and vectors are lists of floats; a path is a list of its nodes and one of its edges.
#[derive(Debug, Clone, PartialEq)]
pub enum GraphValue {
    Null,
    Bool(bool),
    Int(i64),
    Float(f64),
    String(String),
    List(Vec<GraphValue>),
    Map(Properties),
    Node(GraphNode),
    Edge(GraphEdge),
}

macro_rules! convert {
    ($($from:ty => $variant:ident),*) => {$(
        impl From<$from> for GraphValue {
            fn from(value: $from) -> Self {
                Self::$variant(value.into())
            }
        }
    )*};
}
convert!(bool => Bool, i32 => Int, i64 => Int, f64 => Float, &str => String, String => String, Vec<GraphValue> => List);

/// Adding a variant to [`GraphValue`] would break programs that match on it. So a date or a time is a map with one entry, whose
/// key is this character followed by one of the Cypher function names below.
const TEMPORAL_MARK: char = '\0';
const TEMPORAL_FUNCTIONS: [&str; 6] = ["date", "datetime", "localdatetime", "time", "localtime", "duration"];

macro_rules! temporal {
    ($($function:ident $example:literal),*) => {$(
        #[doc = concat!("A parameter from ISO 8601 text, such as `", $example, "`.")]
        pub fn $function(iso: impl ToString) -> Self {
            Self::temporal(stringify!($function), Self::String(iso.to_string()))
        }
    )*};
}

impl GraphValue {
    temporal!(date "2025-03-29", datetime "2025-03-29T12:00+01:00", localdatetime "2025-03-29T12:00");
    temporal!(time "12:00+01:00", localtime "12:00", duration "P1DT2H");

    fn temporal(function: &str, argument: Self) -> Self {
        Self::Map([(format!("{TEMPORAL_MARK}{function}"), argument)].into())
    }

    fn as_temporal(&self) -> Option<(&str, &Self)> {
        let Self::Map(map) = self else { return None };
        let (name, argument) = map.first_key_value().filter(|_| map.len() == 1)?;
        Some((name.strip_prefix(TEMPORAL_MARK).filter(|function| TEMPORAL_FUNCTIONS.contains(function))?, argument))
    }
}

impl From<Duration> for GraphValue {
    fn from(length: Duration) -> Self {
        Self::duration(format!("PT{}.{:09}S", length.as_secs(), length.subsec_nanos()))
    }
}

/// A datetime in UTC.
impl From<SystemTime> for GraphValue {
    fn from(time: SystemTime) -> Self {
        const SECOND: i128 = 1_000_000_000;
        let nanos = time
            .duration_since(UNIX_EPOCH)
            .map_or_else(|early| -early.duration().as_nanos().cast_signed(), |late| late.as_nanos().cast_signed());
        let part = |name: &str, value: i128| (name.into(), Self::Int(value as i64));
        Self::temporal(
            "datetime",
            Self::Map([part("epochSeconds", nanos.div_euclid(SECOND)), part("nanosecond", nanos.rem_euclid(SECOND))].into()),
        )
    }
}

pub(crate) fn identifier(name: &str) -> String {
    let is_plain = name.starts_with(|c: char| !c.is_ascii_digit()) && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
    if is_plain { name.into() } else { format!("`{}`", name.replace('`', "``")) }
}

fn join(parts: impl Iterator<Item = Result<String>>, separator: &str) -> Result<String> {
    Ok(parts.collect::<Result<Vec<_>>>()?.join(separator))
}

fn literal(value: &GraphValue) -> Result<String> {
    if let Some((function, argument)) = value.as_temporal() {
        return Ok(format!("{function}({})", literal(argument)?));
    }
    Ok(match value {
        GraphValue::Null => "null".into(),
        GraphValue::Bool(value) => value.to_string(),
        GraphValue::Int(value) => value.to_string(),
        GraphValue::Float(value) if value.is_finite() => format!("{value:?}"),
        GraphValue::String(text) => format!("\"{}\"", backslash(text, |c| c == '\\' || c == '"')),
        GraphValue::List(values) => format!("[{}]", join(values.iter().map(literal), ", ")?),
        GraphValue::Map(map) => {
            let entries = map.iter().map(|(name, value)| Ok(format!("{}: {}", identifier(name), literal(value)?)));
            format!("{{{}}}", join(entries, ", ")?)
        }
        _ => return Err((ErrorKind::Client, "nodes, edges, NaN and infinity cannot be Cypher parameters").into()),
    })
}

pub(crate) fn with_params(query: &str, params: &[(&str, GraphValue)]) -> Result<String> {
    if params.is_empty() {
        return Ok(query.into());
    }
    let values = params.iter().map(|(name, value)| Ok(format!("{}={}", identifier(name), literal(value)?)));
    Ok(format!("CYPHER {} {query}", join(values, " ")?))
}

/// Whether these cells contain a node or an edge, whose decoding needs the graph's names.
pub(crate) fn needs_names(cells: &Value) -> bool {
    matches!(items(cells), [Value::Int(EDGE | NODE), _]) || items(cells).iter().any(needs_names)
}

/// A graph's labels, edge types and property names, by their numbers.
#[derive(Default)]
pub(crate) struct Names {
    pub labels: Vec<String>,
    pub types: Vec<String>,
    pub properties: Vec<String>,
}

fn name(names: &[String], number: &Value) -> Result<String> {
    names.get(parse::<usize>(number)?).cloned().ok_or_else(|| unexpected("a name: the graph was replaced meanwhile"))
}

impl Names {
    pub(crate) fn read_all(&self, cells: &Value) -> Result<Vec<GraphValue>> {
        items(cells).iter().map(|cell| self.read(items(cell))).collect()
    }

    fn read_properties(&self, triples: &Value) -> Result<Properties> {
        let entries = items(triples).iter().filter_map(|triple| items(triple).split_first());
        entries.map(|(number, cell)| Ok((name(&self.properties, number)?, self.read(cell)?))).collect()
    }

    fn read(&self, cell: &[Value]) -> Result<GraphValue> {
        let [Value::Int(kind), value] = cell else { return Err(unexpected("the type of a value")) };
        Ok(match (*kind, items(value)) {
            (BOOLEAN, _) => {
                GraphValue::Bool(*value == Value::Boolean(true) || parse::<String>(value).is_ok_and(|text| text == "true"))
            }
            (DOUBLE, _) => GraphValue::Float(parse(value)?),
            (ARRAY | PATH, _) => GraphValue::List(self.read_all(value)?),
            (POINT | VECTOR, _) => GraphValue::List(parse::<Vec<f64>>(value)?.into_iter().map(GraphValue::Float).collect()),
            (MAP, entries) => GraphValue::Map(
                entries
                    .as_chunks()
                    .0
                    .iter()
                    .map(|[name, cell]| Ok((parse(name)?, self.read(items(cell))?)))
                    .collect::<Result<_>>()?,
            ),
            (NODE, [id, labels, properties]) => GraphValue::Node(GraphNode {
                id: parse(id)?,
                labels: items(labels).iter().map(|label| name(&self.labels, label)).collect::<Result<_>>()?,
                properties: self.read_properties(properties)?,
            }),
            (EDGE, [id, edge_type, src, dst, properties]) => GraphValue::Edge(GraphEdge {
                id: parse(id)?,
                edge_type: name(&self.types, edge_type)?,
                src: parse(src)?,
                dst: parse(dst)?,
                properties: self.read_properties(properties)?,
            }),
            _ => match value {
                Value::Nil => GraphValue::Null,
                Value::Int(number) => GraphValue::Int(*number),
                text => GraphValue::String(parse(text)?),
            },
        })
    }
}
