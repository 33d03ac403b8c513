// @ts-check
/** CodeMirror in the UI's colours, with a status line. */

import { h, mark, replace, select } from './dom.js';
import { FORMATS, detect } from './editor-syntax.js';
import * as cm from './vendor/codemirror.js';

/** Milliseconds without typing before the text is checked. */
const CHECK_DELAY = 300;

const colours = cm.HighlightStyle.define([
  { tag: cm.tags.propertyName, color: 'var(--name)' },
  { tag: [cm.tags.string, cm.tags.content], color: 'var(--good)' },
  { tag: [cm.tags.number, cm.tags.bool, cm.tags.null], color: 'var(--warn)' },
  { tag: [cm.tags.typeName, cm.tags.labelName, cm.tags.keyword], color: 'var(--keyword)' },
  { tag: [cm.tags.comment, cm.tags.meta], color: 'var(--dim)', fontStyle: 'italic' },
]);

const theme = cm.EditorView.theme({
  '&': { maxHeight: '55vh', fontSize: '13px' },
  '&.cm-focused': { outline: 'none' },
  '.cm-scroller': { fontFamily: 'var(--mono)', lineHeight: '1.55', overflow: 'auto' },
  '.cm-content': { caretColor: 'var(--text)' },
  '.cm-content[aria-readonly=false]': { minHeight: '240px' },
  '.cm-gutters, .cm-panels, .cm-tooltip, .cm-button, .cm-textfield': { background: 'var(--card)', color: 'var(--dim)', borderColor: 'var(--line)' },
  '.cm-scroller:has([aria-readonly=false]) .cm-gutter': { minHeight: '240px' },
  '.cm-activeLineGutter': { background: 'none', color: 'var(--text)' },
  '.cm-specialChar': { color: 'var(--bad)' },
});

/** Checks the text, and reports the first mistake in the gutter and in `status`. @param {cm.EditorView} view @param {string} format @param {Element} status */
function report(view, format, status) {
  const { doc } = view.state;
  const check = doc.length ? FORMATS.get(format)?.check : undefined;
  let mistake;
  try {
    mistake = check?.(doc.toString());
  } catch {
    mistake = { from: 0, message: 'Too deeply nested to check' };
  }
  if (!mistake) {
    view.dispatch(cm.setDiagnostics(view.state, []));
    return replace(status, check && mark('passing', `No ${format} syntax errors found`));
  }
  const from = Math.min(mistake.from, doc.length);
  const line = doc.lineAt(from);
  view.dispatch(cm.setDiagnostics(view.state, [{ from, to: line.to, severity: 'error', message: mistake.message }]));
  const jump = () => {
    view.dispatch({ selection: { anchor: Math.min(from, view.state.doc.length) }, scrollIntoView: true });
    view.focus();
  };
  replace(status, h('button.quiet', { type: 'button', click: jump }, mark('critical', `Line ${line.number}, column ${from - line.from + 1}: ${mistake.message}`)));
}

/** Hides the text area `area`, and edits its text with CodeMirror. @param {HTMLTextAreaElement} area @param {import('./editor.js').Options} options @param {AbortSignal} signal */
export function mount(area, { label, readOnly = false, format, formatOf, name }, signal) {
  const host = h('div.code');
  // Use a shadow root, where CodeMirror uses a constructed style sheet instead of a <style> element, which the CSP forbids.
  const root = host.attachShadow({ mode: 'open' });
  const status = h('span', { role: 'status' });
  const language = new cm.Compartment();
  // The selector belongs to no form, so changing it does not count as an unsaved change.
  const chooser = select('format', ['Text', ...FORMATS.keys()].map((one) => [one, one]), format, { 'aria-label': 'Format', form: 'none', hidden: Boolean(format ?? formatOf) });
  let timer = 0;
  const view = new cm.EditorView({
    root,
    parent: root,
    doc: area.value,
    extensions: [
      cm.lintGutter(), cm.lineNumbers(), cm.highlightActiveLineGutter(), cm.highlightSpecialChars(), cm.bracketMatching(), cm.history(),
      cm.keymap.of([...cm.defaultKeymap, ...cm.historyKeymap, ...cm.searchKeymap]),
      theme, cm.syntaxHighlighting(colours), cm.EditorView.lineWrapping, language.of([]),
      cm.EditorState.readOnly.of(readOnly),
      cm.EditorView.contentAttributes.of({ 'aria-label': label, 'aria-readonly': String(readOnly), tabindex: '0' }),
      cm.EditorView.updateListener.of((update) => update.docChanged && edited()),
    ],
  });

  function edited() {
    area.value = view.state.doc.toString();
    area.dispatchEvent(new Event('input', { bubbles: true }));
    clearTimeout(timer);
    timer = setTimeout(refresh, CHECK_DELAY);
  }

  function refresh() {
    const detected = format ?? formatOf?.(area.value) ?? detect(name?.() ?? '', area.value);
    // Keep the previous format if detection fails: a syntax error in the first line must not turn syntax checking off.
    if (format || detected !== 'Text') chooser.value = detected;
    view.dispatch({ effects: language.reconfigure(FORMATS.get(chooser.value)?.language ?? []) });
    report(view, chooser.value, status);
  }

  chooser.addEventListener('change', () => {
    format = chooser.value;
    refresh();
  });
  refresh();
  area.hidden = true;
  const node = h('div.editor', null, area, host, h('div.status', { hidden: readOnly && Boolean(format) }, status, chooser));
  signal.addEventListener('abort', () => destroyWhenRemoved(view, node));
  return { node, refresh };
}

/** Destroys the editor only once its node is removed, so a page restored from history keeps unsaved text. @param {cm.EditorView} view @param {Element} node */
function destroyWhenRemoved(view, node) {
  const observer = new MutationObserver(() => {
    if (node.isConnected) return;
    observer.disconnect();
    view.destroy();
  });
  observer.observe(document.body, { childList: true, subtree: true });
}
