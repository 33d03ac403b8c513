// Uses the generated Java client. See ../generated_clients.py.

import org.openapitools.client.ApiClient;
import org.openapitools.client.ApiException;
import org.openapitools.client.api.ConfigApi;
import org.openapitools.client.api.KvApi;
import org.openapitools.client.api.SessionApi;
import org.openapitools.client.model.ConfigEntry;
import org.openapitools.client.model.KVEntry;
import org.openapitools.client.model.KvGet200ResponseInner;

KvGet200ResponseInner first(KvApi kv, String key, Boolean keys, Long index, String wait) throws ApiException {
    return kv.kvGet(key, null, keys, null, null, index, wait, null, null, null, null, null, null, null).get(0);
}

void main(String[] arguments) throws ApiException {
    ApiClient client = new ApiClient().setBasePath(arguments[0]).setReadTimeout(0);
    String key = arguments[1];
    KvApi kv = new KvApi(client);
    SessionApi sessions = new SessionApi(client);
    ConfigApi config = new ConfigApi(client);

    String holder = sessions.sessionCreate(null, null, null, null).getID();
    String rival = sessions.sessionCreate(null, null, null, null).getID();
    long delay = sessions.sessionInfo(holder, null, null, null, null, null, null, null, null, null).get(0).getLockDelay();
    IO.println("delay " + delay);
    for (String session : List.of(holder, rival)) {
        IO.println("acquired " + kv.kvPut(key, 1L << 52, null, session, null, null, null, null, null, null));
    }
    KVEntry entry = first(kv, key, null, null, null).getKVEntry();
    IO.println("flags " + entry.getFlags());
    IO.println("listed " + first(kv, key, true, null, null).getString());

    ConfigEntry defaults = config.configGet("service-defaults", "web", null, null, null, null, null, null, null, null, null);
    config.configDelete("service-defaults", "web", null, null, null, null);
    config.configPut(defaults, null, null, null, null);

    long started = System.nanoTime();
    first(kv, key, null, entry.getModifyIndex(), "500ms");
    IO.println("blocked " + (System.nanoTime() - started >= 500_000_000));
    IO.println("value " + first(kv, key, null, entry.getModifyIndex(), null).getKVEntry().getValue());
    IO.println("released " + kv.kvPut(key, null, null, null, holder, null, null, null, null, null));
}
