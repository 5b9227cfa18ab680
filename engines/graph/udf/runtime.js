// engines/graph/udf/runtime.js: what runs in a JavaScript process besides the users' libraries. It turns messages (wire.c) into
// JavaScript values and back, serves the requests of call.c, and gives the libraries the objects `falkor` and `graph`.
// Nodes and edges travel as ids, and ask for their content when a function first reads it.
(function serve(exchange, evaluate) {
  "use strict";
  // Capture the built-ins, because a library may declare globals with the same names.
  const { Array, BigInt, Date, Error, Float32Array, JSON, Map, Number, Object, Promise, RegExp, Set, String, TypeError } = globalThis;
  const DEPTH_MAX = 190;
  const functions = new Map(); // by "library.name" in lower case
  const failures = new Map(); // why a library could not be evaluated, by its name in lower case
  let loading = null; // the library that is being evaluated
  let entities = new Map(); // the nodes and edges of this call, by their token

  // ---- Nodes, edges and other graph values

  function tokenOf(entity) {
    const token = (entity instanceof Node ? "N" : "E") + entity.id;
    if (entities.get(token) !== entity) throw new TypeError("a node or an edge can only be used in the call that got it");
    return token;
  }

  const told = new WeakMap();
  function about(entity, question) {
    if (!told.has(entity)) told.set(entity, {});
    return (told.get(entity)[question] ??= ask(question, entity));
  }

  class Entity {
    constructor(id) { Object.defineProperty(this, "id", { value: id, enumerable: true }); }
    get attributes() { return about(this, "attributes"); }
  }
  // `node.age` is short for `node.attributes.age`.
  Object.setPrototypeOf(Entity.prototype, new Proxy({}, {
    get: (base, key, entity) => typeof key !== "string" || key in base ? base[key] : entity.attributes[key],
  }));

  class Node extends Entity {
    get labels() { return about(this, "labels"); }
    getNeighbors(options) { return traverse([this], options)[0]; }
    toJSON() { return { id: this.id, labels: this.labels, attributes: this.attributes }; }
  }

  class Edge extends Entity {
    get type() { return about(this, "edge")[0]; }
    get source() { return about(this, "edge")[1]; }
    get target() { return about(this, "edge")[2]; }
    toJSON() { return { id: this.id, type: this.type, source: this.source.id, target: this.target.id, attributes: this.attributes }; }
  }

  class Path {
    constructor(members) {
      this.nodes = Object.freeze(members.filter((_, i) => i % 2 === 0));
      this.relationships = Object.freeze(members.filter((_, i) => i % 2 === 1));
      this.length = this.relationships.length;
      Object.freeze(this);
    }
  }

  class Point {
    constructor([latitude, longitude]) { Object.assign(this, { latitude, longitude }); }
  }

  function traverse(nodes, options) {
    const { direction = "outgoing", types = [], labels = [], returnType = "nodes", distance = 1, ...other } = options ?? {};
    const areNames = (list) => Array.isArray(list) && list.every((name) => typeof name === "string");
    const fault =
      !Array.isArray(nodes) || !nodes.every((node) => node instanceof Node) ? "graph.traverse takes an array of nodes"
      : !["outgoing", "incoming", "both"].includes(direction) ? "direction must be 'outgoing', 'incoming' or 'both'"
      : !areNames(types) || !areNames(labels) ? "types and labels must be arrays of strings"
      : returnType !== "nodes" && returnType !== "edges" ? "returnType must be 'nodes' or 'edges'"
      : distance !== 1 ? "distance must be 1: traverse again from the result to go further"
      : Object.keys(other).length > 0 ? `unknown option '${Object.keys(other)[0]}': there are direction, types, labels and returnType`
      : null;
    if (fault !== null) throw new TypeError(fault);
    return ask("neighbors", nodes, direction, types, labels, returnType === "edges");
  }

  // ---- messages

  function decode(message) {
    if (message === "") throw new TypeError("a string is not valid UTF-8");
    const tokens = message.split("\x01");
    let at = 0;
    const members = (count) => {
      const list = [];
      while (list.length < count) list.push(next());
      return list;
    };
    function next() {
      const token = tokens[at++], text = token.slice(1);
      switch (token[0]) {
        case "s": return text.includes("\x02") ? text.replace(/\x02(\d)/g, (_, digit) => String.fromCharCode(+digit)) : text;
        case "i": return Number.isSafeInteger(+text) ? +text : BigInt(text);
        case "d": return +text.replace("inf", "Infinity");
        case "l": return members(+text);
        case "m": return Object.fromEntries(Array.from({ length: +text }, () => members(2)));
        case "N": case "E":
          if (!entities.has(token)) entities.set(token, token[0] === "N" ? new Node(+text) : new Edge(+text));
          return entities.get(token);
        case "P": return new Path(members(+text));
        case "p": return new Point(members(2));
        case "v": return new Float32Array(members(+text));
        case "D": return new Date(+text);
        default: return token === "n" ? null : token === "t";
      }
    }
    return next();
  }

  // Regular expressions are slow without a JIT, so most strings avoid them.
  function escaped(text) {
    if (text.isWellFormed?.() && !text.includes("\x00") && !text.includes("\x01") && !text.includes("\x02")) return text;
    return text.replace(/[\x00-\x02]|\p{Surrogate}/gu, (c) => c > "\x02" ? "\uFFFD" : "\x02" + c.charCodeAt(0));
  }

  function scalarToken(value) {
    if (value === null || value === undefined) return "n";
    switch (typeof value) {
      case "string": return "s" + escaped(value);
      case "number": return (Number.isSafeInteger(value) ? "i" : "d") + value;
      case "boolean": return value ? "t" : "f";
      case "bigint":
        if (BigInt.asIntN(64, value) !== value) throw new TypeError("a BigInt must fit into 64 bits");
        return "i" + value;
      case "object": break;
      default: throw new TypeError(`a ${typeof value} is no value of a graph`);
    }
    if (value instanceof Entity) return tokenOf(value);
    if (value instanceof Promise) throw new TypeError("a Promise is no value of a graph: the function must not be async");
    if (value instanceof RegExp || value instanceof Error) return scalarToken(String(value));
    if (value instanceof Date) return Number.isNaN(+value) ? "n" : "D" + +value;
    return value instanceof String || value instanceof Number || value instanceof Boolean ? scalarToken(value.valueOf()) : null;
  }

  function tagAndMembers(value) {
    if (Array.isArray(value)) return ["l", value];
    if (value instanceof Path) return ["P", value.nodes.flatMap((node, i) => i > 0 ? [value.relationships[i - 1], node] : [node])];
    if (value instanceof Point) return ["p", [value.latitude, value.longitude]];
    if (value instanceof Map) return ["m", [...value].flatMap(([key, item]) => [String(key), item])];
    if (Symbol.iterator in value) return [value instanceof Float32Array ? "v" : "l", [...value]];
    return ["m", Object.entries(value).flat()];
  }

  function encode(message) {
    const tokens = [];
    (function put(value, depth) {
      const token = scalarToken(value);
      if (token !== null) return void tokens.push(token);
      if (depth > DEPTH_MAX) throw new TypeError(`the value contains itself, or is nested more than ${DEPTH_MAX} deep`);
      const [tag, members] = tagAndMembers(value), count = members.length;
      tokens.push(tag + (tag === "m" ? count / 2 : count));
      for (let i = 0; i < count; i++) put(members[i], depth + 1);
    })(message, 0);
    return tokens.join("\x01") + "\x01";
  }

  function ask(...question) { return decode(exchange(encode(question))); }

  // ---- requests

  function describe(error, withType) {
    if (!(error instanceof Error)) return typeof error === "object" ? "the code threw an object that is no Error" : String(error);
    const text = String(error.message).replace(/^Can't find variable: (.*)/, "'$1' is not defined");
    const place = error.sourceURL ? ` (library ${error.sourceURL}, line ${error.line})` : "";
    return (withType ? error.name + ": " : "") + text.slice(0, 250) + place;
  }

  function register(name, code) {
    if (loading === null) throw new Error("falkor.register can only be called while a library is loaded");
    if (typeof name !== "string" || typeof code !== "function") throw new TypeError("falkor.register takes a name and a function");
    if (!/^\w+(\.\w+)*$/.test(name)) throw new Error(`the name '${name}' may have only letters, digits, underscores and dots`);
    const key = `${loading.name}.${name}`.toLowerCase();
    if (loading.keys.has(key)) throw new Error(`the function '${name}' is already registered`);
    loading.keys.set(key, name);
    functions.set(key, code);
  }

  // A new library comes last in the list, and replaces an existing one with the same name.
  function load(libraries, newName) {
    const inOrder = [...new Map(libraries.map((row) => [row[1], row])).values()].sort((a, b) => a[0] - b[0]);
    let registered = null;
    for (const [, name, code] of inOrder) {
      loading = { name, keys: new Map() };
      try {
        evaluate(code, name);
      } catch (error) {
        const text = `Failed to register UDF library '${name}': ${describe(error, true)}`;
        if (name === newName) return ["error", "ERR " + text];
        failures.set(name.toLowerCase(), text);
      }
      if (name === newName) registered = [...loading.keys.values()];
    }
    loading = null;
    return ["result", registered];
  }

  function call([name, ...args]) {
    const key = name.toLowerCase(), failure = failures.get(key.slice(0, key.indexOf("."))), code = functions.get(key);
    if (failure !== undefined) throw failure;
    return code !== undefined ? ["result", code(...args)] : ["error", `SyntaxError: Unknown function '${name}'`];
  }

  const log = (value) => void ask("log", typeof value === "object" ? JSON.stringify(value) : String(value));
  delete globalThis.console; // console.log() would print nothing.
  globalThis.falkor = { register, log };
  globalThis.graph = { traverse };

  for (let message = exchange(), reply; ; message = exchange(reply)) {
    try {
      const [word, first, second] = decode(message);
      reply = encode(word === "load" ? load(first, second) : call(first));
    } catch (error) {
      reply = encode(["error", "UDF Exception: " + describe(error, false)]);
    }
    if (entities.size > 0) entities = new Map();
  }
})
