// @ts-check
/** Reads a config entry written in HCL 1 into the JSON that `praetor config write` makes of it. Has no side effects. */

import { tokenize } from './editor-hcl.js';

/** @typedef {import('./editor-hcl.js').Token} Token */

const DEPTH_MAX = 100;
/** @type {Record<string, string>} */
const ESCAPES = { a: '\x07', b: '\b', f: '\f', n: '\n', r: '\r', t: '\t', v: '\v', '\\': '\\', '"': '"', "'": "'" };

/** Repeated blocks are a list, and the servers take a single value for a list of one. @param {unknown} value @returns {unknown} */
const unwrapped = (value) => (!Array.isArray(value) ? value : value.length === 1 ? unwrapped(value[0]) : value.map(unwrapped));

/** @param {unknown[]} items */
const areBlocks = (items) => items.length > 0 && items.every((one) => typeof one === 'object' && !Array.isArray(one) && !(/** @type {any} */ (JSON).isRawJSON?.(one)));

/** The lines between the markers. `<<-` removes the indentation of the closing marker, if every line has it. @param {string} text */
function heredoc(text) {
  const lines = text.split(/\r?\n/).slice(1);
  const marker = lines.pop() ?? '';
  const indent = text.startsWith('<<-') ? marker.slice(0, marker.search(/\S/)) : '';
  const cut = lines.every((line) => line.startsWith(indent)) ? indent.length : 0;
  return lines.map((line) => `${line.slice(cut)}\n`).join('');
}

class Reader {
  /** @param {string} source @param {(digits: string) => unknown} toNumber */
  constructor(source, toNumber) {
    this.source = source;
    this.toNumber = toNumber;
    const tokens = tokenize(source);
    if (!Array.isArray(tokens)) throw this.error(tokens, tokens.message);
    this.tokens = tokens;
    this.at = 0;
  }

  /** @param {{ from: number }} place @param {string} message */
  error({ from }, message) {
    return new Error(`Line ${this.source.slice(0, from).split('\n').length}: ${message}.`);
  }

  /** @returns {Token} */
  peek() {
    return this.tokens[this.at] ?? { kind: 'end', text: '', from: this.source.trimEnd().length, line: 0 };
  }

  /** Skips the next token if it is `text`. @param {string} text */
  take(text) {
    const isNext = this.peek().text === text;
    if (isNext) this.at++;
    return isNext;
  }

  /** @param {string} wanted */
  unexpected(wanted) {
    return this.error(this.peek(), `Expected ${wanted}, found ${this.peek().text.slice(0, 40) || 'the end of the text'}`);
  }

  /** Reads attributes and blocks up to the closing brace of `opening`, or to the end of the text. @param {Token | null} opening @param {number} depth */
  body(opening, depth) {
    /** @type {Map<string, unknown[]>} */
    const members = new Map();
    /** The entry's Kind and Name, once set. The servers ignore the case of field names. */
    const identity = new Set();
    while (opening ? !this.take('}') : this.peek().kind !== 'end') {
      const first = this.peek();
      if (opening && first.kind === 'end') throw this.error(opening, 'Unclosed {');
      const key = this.key();
      if (key === undefined) throw this.unexpected('a name');
      if (identity.has(key.toLowerCase())) throw this.error(first, `${key} is set twice. HCL holds one entry; write several as a JSON list`);
      if (!opening && /^(kind|name)$/i.test(key)) identity.add(key.toLowerCase());
      const [earlier, items] = [members.get(key), this.take('=') ? this.values(depth) : [this.block(key, depth)]];
      if (earlier && !(areBlocks(earlier) && areBlocks(items))) throw this.error(first, `${key} is set twice`);
      members.set(key, [...(earlier ?? []), ...items]);
      this.take(',');
    }
    return Object.fromEntries([...members].map(([key, items]) => [key, unwrapped(items)]));
  }

  /** Reads a name or a label, if one is next. */
  key() {
    const token = this.peek();
    const isQuoted = token.text.startsWith('"');
    if (!isQuoted && !['propertyName', 'typeName', 'bool'].includes(token.kind)) return undefined;
    this.at++;
    return isQuoted ? this.quoted(token) : token.text;
  }

  /** Reads the labels and the body of a block. Each label is one more level. @param {string} name @param {number} depth @returns {unknown} */
  block(name, depth) {
    const next = this.peek();
    if (depth > DEPTH_MAX) throw this.error(next, 'Nested too deeply');
    if (this.take('{')) return this.body(next, depth + 1);
    const label = this.tokens[this.at + 1]?.text === '=' ? undefined : this.key();
    if (label === undefined) throw this.error(this.tokens[this.at - 1], `Expected = or { after ${name}`);
    return { [label]: this.block(name, depth + 1) };
  }

  /** Reads the items of a list, or any other value as the only item. @param {number} depth @returns {unknown[]} */
  values(depth) {
    if (depth > DEPTH_MAX) throw this.error(this.peek(), 'Nested too deeply');
    if (!this.take('[')) return [this.peek().text === '{' ? this.block('', depth) : this.scalar()];
    const items = [];
    while (!this.take(']')) {
      items.push(this.peek().text === '[' ? this.values(depth + 1) : this.values(depth + 1)[0]);
      if (!this.take(',') && this.peek().text !== ']') throw this.unexpected('a comma or ]');
    }
    return items;
  }

  scalar() {
    const token = this.peek();
    const { kind, text, from } = token;
    if (kind === 'number' || text === '-') {
      // The tokenizer splits a number at its signs.
      const digits = /^-?[\w.]*(?:(?<=e)[+-]\w+)?/i.exec(this.source.slice(from))?.[0] ?? '';
      if (!/^-?(0|[1-9]\d*)(\.\d+)?(e[+-]?\d+)?$/i.test(digits)) throw this.error(token, `${digits} is not a decimal number. A text or a duration needs double quotes`);
      if (!Number.isFinite(Number(digits))) throw this.error(token, `${digits} is too large`);
      while (this.peek().kind !== 'end' && this.peek().from < from + digits.length) this.at++;
      return this.toNumber(digits);
    }
    if (kind === 'typeName') throw this.error(token, `The text ${text} needs double quotes`);
    if (kind !== 'string' && text !== 'true' && text !== 'false') throw this.unexpected('a value');
    this.at++;
    return kind === 'bool' ? text === 'true' : text.startsWith('"') ? this.quoted(token) : heredoc(text);
  }

  /** `${…}` is kept as it is written, up to its matching brace. @param {Token} token */
  quoted(token) {
    const written = token.text.slice(1, -1);
    const escape = /\\(?:x[\da-fA-F]{2}|u(?![dD][89a-fA-F])[\da-fA-F]{4}|U00(?!00[dD][89a-fA-F])(?:0[\da-fA-F]|10)[\da-fA-F]{4}|[0-7]{3}|.)/y;
    let [text, braces] = ['', 0];
    for (let at = 0; at < written.length;) {
      escape.lastIndex = at;
      const part = (!braces && (escape.exec(written)?.[0] ?? (written.startsWith('${', at) && '${'))) || written[at];
      if (!braces && (part === '"' || part === '\n')) throw this.error(token, 'Unbalanced braces after ${');
      text += !braces && part.startsWith('\\') ? this.unescaped(part.slice(1), token) : part;
      if (part === (braces ? '{' : '${')) braces++;
      else if (braces && part === '}') braces--;
      at += part.length;
    }
    if (braces) throw this.error(token, 'Unclosed ${');
    return text;
  }

  /** @param {string} escape what follows the backslash @param {Token} token */
  unescaped(escape, token) {
    if (escape.length > 1) return String.fromCodePoint(/^\d/.test(escape) ? parseInt(escape, 8) : parseInt(escape.slice(1), 16));
    if (escape in ESCAPES) return ESCAPES[escape];
    throw this.error(token, `Unknown escape \\${escape}. Write a backslash as \\\\`);
  }
}

/**
 * Throws an error that names the line of the first mistake.
 * @param {string} source @param {(digits: string) => unknown} toNumber converts a JSON number
 */
export const readHcl = (source, toNumber) => new Reader(source, toNumber).body(null, 0);
