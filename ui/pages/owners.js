// @ts-check
/** Namespaces and partitions. */

import { Failure, ask, may, read } from '../api.js';
import { confirmed, field, h, input, replace, table, trouble } from '../dom.js';

/** @param {import('../main.js').Context} context */
export async function show({ signal, again }) {
  const many = location.pathname.includes('/partitions') ? 'partitions' : 'namespaces';
  const one = many.slice(0, -1);
  const title = many[0].toUpperCase() + many.slice(1);
  const [found, can] = [await read(many, {}, signal), await may('operator', 'write')];
  const [name, description, note] = [input('name', '', { required: true, pattern: '[a-zA-Z0-9]([a-zA-Z0-9\\-]{0,62}[a-zA-Z0-9])?' }), input('description'), h('div')];
  /** @param {SubmitEvent} event */
  async function submit(event) {
    event.preventDefault();
    try {
      const there = await read(`${one}/${encodeURIComponent(name.value)}`).catch((error) => {
        if (!(error instanceof Failure) || error.status !== 404) throw error;
      });
      // Check for a duplicate name here, because the server would overwrite the existing namespace or partition.
      if (there) throw new Error(`A ${one} named ${name.value} already exists.`);
      await ask(one, { method: 'PUT', body: { Name: name.value, Description: description.value } });
      again();
    } catch (error) {
      replace(note, trouble(error));
    }
  }
  const remove = (/** @type {string} */ which) => h('button.danger', { type: 'button', 'aria-label': `Delete ${which}`, click: () => confirmed(`Delete ${one} ${which}?`, `The ${one} must be empty. Its contents are not deleted automatically.`, 'Delete', async () => {
    await ask(`${one}/${encodeURIComponent(which)}`, { method: 'DELETE' });
    again();
  }) }, 'Delete');
  return {
    title,
    node: h('div', null, h('h1', null, title), table(['Name', 'Description', 'Action'], found.map((/** @type {any} */ o) => [o.Name, o.Description || '', can && o.Name !== 'default' && remove(o.Name)]), title),
      can && [h('h2', null, `Create ${one}`), h('form', { submit }, field('Name', name), field('Description', description), note, h('div.actions', null, h('button.main', { type: 'submit' }, 'Create')))]),
  };
}
