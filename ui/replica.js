// @ts-check
/** Rebuilds a listing from the responses to change queries. */

/** @typedef {string | { Node: { Node: string }, Service: { ID: string } }} Row a key or a service instance */
/** @typedef {{ Epoch: string, Full: boolean, Changed: Row[], Deleted: (string | { Node: string, ServiceID: string })[] }} Changes */

/** An instance's key. The catalog compares node names and service IDs case-insensitively. @param {string} node @param {string} id */
const instance = (node, id) => `${node}\0${id}`.toLowerCase();

export class Replica {
  /** @type {Map<string, Row>} */
  #rows = new Map();
  /** @type {string | undefined} */
  epoch;
  /** Whether ACLs have hidden rows since the last full listing. */
  filtered = false;

  /**
   * @param {Changes} changes @param {boolean} filtered
   * @returns {Row[] | null} the listing, or `null` if it is unchanged
   */
  apply({ Epoch, Full, Changed, Deleted }, filtered) {
    this.epoch = Epoch;
    this.filtered = filtered || (this.filtered && !Full);
    if (Full) this.#rows.clear();
    else if (!Changed.length && !Deleted.length) return null;
    for (const id of Deleted) this.#rows.delete(typeof id === 'string' ? id : instance(id.Node, id.ServiceID));
    for (const row of Changed) this.#rows.set(typeof row === 'string' ? row : instance(row.Node.Node, row.Service.ID), row);
    return [...this.#rows].sort(([a], [b]) => (a < b ? -1 : 1)).map(([, row]) => row);
  }
}
