// @ts-check
/**
 * Tokenizes HCL and checks its structure, but not its expressions. Has no side effects.
 *
 * CodeMirror's grammar supports only HCL 2, and misparses the HCL 1 of agent files, config entries and ACL rules.
 */

/** @typedef {import('./editor-syntax.js').Mistake} Mistake */
/** @typedef {{ kind: string, text: string, from: number, line: number }} Token `kind` is a highlighting tag */
/** @typedef {{ comment: boolean, heredoc: string, nesting: string[] }} State the state carried to the next line; `nesting` has the open quotes and braces of a string */

/** @type {[string, RegExp][]} */
const TOKENS = [
  ['', /\s+/y],
  ['comment', /(?:#|\/\/).*/y],
  ['bool', /(?:true|false|null)(?![\w-])/y],
  ['number', /\d[\w.]*/y],
  ['propertyName', /[\p{L}_][\p{L}\d_.-]*(?=\s*=(?![=>]))/uy],
  ['typeName', /[\p{L}_][\p{L}\d_.-]*/uy],
];
/** @type {Record<string, string>} */
const CLOSERS = { '{': '}', '[': ']', '(': ')' };

/** @returns {State} */
export const startState = () => ({ comment: false, heredoc: '', nesting: [] });

/** @param {RegExp} sticky @param {string} line @param {number} at */
function matchAt(sticky, line, at) {
  sticky.lastIndex = at;
  return sticky.exec(line);
}

/** Scans to the end of a string, including its interpolations, or to the end of the line. @param {string} line @param {number} at @param {string[]} nesting */
function stringEnd(line, at, nesting) {
  while (at < line.length && nesting.length) {
    const quoted = nesting.at(-1) === '"';
    const part = (quoted && matchAt(/\\.|\$\$\{|\$\{/y, line, at)?.[0]) || line[at];
    if (part === (quoted ? '"' : '}')) nesting.pop();
    else if (quoted ? part === '${' : '"{'.includes(part)) nesting.push(part);
    at += part.length;
  }
  return at;
}

/** @param {string} line @param {number} at @param {State} state @returns {[string, number]} the kind and the end of the next token */
export function nextToken(line, at, state) {
  if (state.heredoc) {
    if (line.trim() === state.heredoc) state.heredoc = '';
    return ['string', line.length];
  }
  if (state.nesting.length) return ['string', stringEnd(line, at, state.nesting)];
  if (state.comment || line.startsWith('/*', at)) {
    const end = line.indexOf('*/', state.comment ? at : at + 2);
    state.comment = end < 0;
    return ['comment', end < 0 ? line.length : end + 2];
  }
  if (line[at] === '"') {
    state.nesting.push('"');
    return ['string', stringEnd(line, at + 1, state.nesting)];
  }
  state.heredoc = matchAt(/<<-?([\w-]+)\s*$/y, line, at)?.[1] ?? '';
  if (state.heredoc) return ['string', line.length];
  for (const [kind, pattern] of TOKENS) {
    if (matchAt(pattern, line, at)) return [kind, pattern.lastIndex];
  }
  return ['punctuation', at + (matchAt(/[=!<>]=|=>/y, line, at) ? 2 : 1)];
}

/** @param {string} text @returns {Token[] | Mistake} the tokens without comments, or the unterminated token */
export function tokenize(text) {
  const state = startState();
  /** @type {Token[]} */
  const tokens = [];
  let offset = 0;
  let from = 0;
  let line = 0;
  const continues = () => Boolean(state.comment || state.heredoc || state.nesting.length);
  for (const content of text.split('\n')) {
    for (let at = 0; at < content.length;) {
      if (!continues()) from = offset + at;
      const [kind, end] = nextToken(content, at, state);
      if (kind && kind !== 'comment' && !continues()) tokens.push({ kind, text: text.slice(from, offset + end), from, line });
      at = end;
    }
    if (state.nesting.length === 1) break;
    if (!continues()) line++;
    offset += content.length + 1;
  }
  if (!continues()) return tokens;
  return { from, message: state.heredoc ? `Heredoc does not end with ${state.heredoc}` : `Unclosed ${state.comment ? 'comment' : 'string'}` };
}

/** Checks the attribute or block that starts at `start`, up to its `=` or `{`. @param {Token[]} tokens @param {number} start @returns {Mistake | undefined} */
function checkItem(tokens, start) {
  const { kind, text, from, line } = tokens[start];
  if (kind === 'punctuation') return '{}(,'.includes(text) ? undefined : { from, message: `Expected a name, found ${text}` };
  let end = start + 1;
  while (tokens[end]?.line === line && tokens[end].kind !== 'punctuation') end++;
  const allowed = end === start + 1 ? ['=', ':', '{'] : ['{'];
  return allowed.includes(tokens[end]?.text) ? undefined : { from, message: `Expected = or a block after ${text}` };
}

/** @param {string} source @returns {Mistake | undefined} the first one */
export function checkHcl(source) {
  const tokens = tokenize(source);
  if (!Array.isArray(tokens)) return tokens;
  /** @type {(Token & { isBody: boolean })[]} */
  const open = [];
  for (const [i, token] of tokens.entries()) {
    const { kind, text, from, line } = token;
    const before = tokens[i - 1];
    const after = tokens[i + 1];
    const inside = open.at(-1);
    if ('}])'.includes(text)) {
      if (!inside || CLOSERS[inside.text] !== text) return { from, message: inside ? `Expected ${CLOSERS[inside.text]}, found ${text}` : `Unexpected ${text}` };
      open.pop();
      continue;
    }
    const startsItem = (inside?.isBody ?? true) && (!before || '{,'.includes(before.text) || (before.line < line && !'=:'.includes(before.text)));
    const mistake = startsItem && checkItem(tokens, i);
    if (mistake) return mistake;
    if (text === '=' && (!after || '}]),='.includes(after.text) || tokens[i + 2]?.text === '=')) return { from, message: 'Expected a value after =' };
    if (inside?.text === '[' && kind === before.kind && ['string', 'number'].includes(kind)) return { from, message: 'Expected a comma' };
    if ('{[('.includes(text)) open.push({ ...token, isBody: text === '{' && after?.text !== 'for' });
  }
  const last = open.at(-1);
  return last && { from: last.from, message: `Unclosed ${last.text}` };
}
