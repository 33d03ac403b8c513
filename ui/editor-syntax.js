// @ts-check
/** The text formats that the editor highlights and checks. Has no side effects. */

import { checkHcl, nextToken, startState } from './editor-hcl.js';
import { StreamLanguage, json, parseYaml, printParseErrorCode, visitJson, yaml } from './vendor/codemirror.js';

/** @typedef {{ from: number, message: string }} Mistake */

/** Finds the first JSON syntax error. `JSON.parse` is unsuitable, since its errors often lack a position. @param {string} text @returns {Mistake | undefined} */
function checkJson(text) {
  /** @type {Mistake | undefined} */
  let first;
  const words = (/** @type {string} */ name) => name.replace(/\B[A-Z]/g, (letter) => ` ${letter.toLowerCase()}`);
  visitJson(text.replace(/^\ufeff/, ' '), { onError: (code, from) => void (first ??= { from, message: words(printParseErrorCode(code)) }) }, { disallowComments: true });
  return first;
}

/** Longer texts skip the duplicate key check, which takes quadratic time. */
const UNIQUE_KEYS_LENGTH_MAX = 50_000;

/** @param {string} text @returns {Mistake | undefined} */
function checkYaml(text) {
  const [first] = parseYaml(text, { prettyErrors: false, uniqueKeys: text.length <= UNIQUE_KEYS_LENGTH_MAX }).flatMap((document) => document.errors);
  return first && { from: first.pos[0], message: first.message };
}

const hcl = StreamLanguage.define({
  startState,
  token(stream, state) {
    const [kind, end] = nextToken(stream.string, stream.pos, state);
    stream.pos = end;
    return kind || null;
  },
  languageData: { commentTokens: { line: '#' } },
});

export const FORMATS = new Map([
  ['JSON', { language: json().extension, check: checkJson }],
  ['YAML', { language: yaml().extension, check: checkYaml }],
  ['HCL', { language: hcl.extension, check: checkHcl }],
]);

/** Detects a value's format from its name's extension, or else from its first lines. @param {string} name @param {string} text */
export function detect(name, text) {
  if (/\.json$/i.test(name)) return 'JSON';
  if (/\.ya?ml$/i.test(name)) return 'YAML';
  if (/\.(hcl|tf|tfvars|nomad)$/i.test(name)) return 'HCL';
  if (/\.(txt|toml|ini|conf|env|properties|md|c?tmpl|tpl)$/i.test(name)) return 'Text';
  const start = text.slice(0, 2000).replace(/^\s*#.*/gm, '').trimStart();
  if (/^(\{\s*["}]|\[\s*["{\d\]])/.test(start)) return 'JSON';
  if (/^(---|[\w.-]+:)\s/.test(start)) return 'YAML';
  return /^[\w-]+( += +["[{]|( +"[^"]*")* +\{\s)/.test(start) ? 'HCL' : 'Text';
}
