// Uses the generated TypeScript client. See ../generated_clients.py.

import { ConfigApi, Configuration, KvApi, type KVEntry, SessionApi } from "./index";

async function main(basePath: string, key: string): Promise<void> {
  const settings = new Configuration({ basePath });
  const kv = new KvApi(settings);
  const sessions = new SessionApi(settings);
  const config = new ConfigApi(settings);
  const read = async (index?: number, wait?: string): Promise<KVEntry> => (await kv.kvGet({ key, index, wait }))[0] as KVEntry;

  const holder = (await sessions.sessionCreate()).iD;
  const rival = (await sessions.sessionCreate()).iD;
  console.log("delay", (await sessions.sessionInfo({ id: holder }))[0].lockDelay);
  for (const acquire of [holder, rival]) {
    // The text "false" would be truthy.
    console.log("acquired", Boolean(await kv.kvPut({ key, acquire, flags: 2 ** 52, body: new Blob(["blue"]) })));
  }
  const entry = await read();
  console.log("flags", entry.flags);
  console.log("listed", (await kv.kvGet({ key, keys: true }))[0]);

  const configEntry = await config.configGet({ kind: "service-defaults", name: "web" });
  await config.configDelete({ kind: "service-defaults", name: "web" });
  await config.configPut({ configEntry });

  const started = performance.now();
  await read(entry.modifyIndex, "500ms");
  console.log("blocked", performance.now() - started >= 500);
  console.log("value", (await read(entry.modifyIndex)).value);
  console.log("released", await kv.kvPut({ key, release: holder }));
}

void main(process.argv[2], process.argv[3]);
