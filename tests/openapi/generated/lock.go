// Uses the generated Go client. See ../generated_clients.py.
package main

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"time"

	api "example.com/praetor/client"
)

func must[T any](value T, _ *http.Response, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

// body returns the KV value as a non-empty file, the only form that the generated client accepts.
func body() *os.File {
	if err := os.WriteFile("value", []byte("blue"), 0o600); err != nil {
		panic(err)
	}
	file, err := os.Open("value")
	return must(file, nil, err)
}

func main() {
	ctx := context.Background()
	settings := api.NewConfiguration()
	settings.Servers = api.ServerConfigurations{{URL: os.Args[1]}}
	client := api.NewAPIClient(settings)
	key := os.Args[2]
	kv := client.KvAPI

	holder := must(client.SessionAPI.SessionCreate(ctx).Execute()).ID
	rival := must(client.SessionAPI.SessionCreate(ctx).Execute()).ID
	fmt.Println("delay", must(client.SessionAPI.SessionInfo(ctx, holder).Execute())[0].LockDelay)
	for _, session := range []string{holder, rival} {
		fmt.Println("acquired", must(kv.KvPut(ctx, key).Body(body()).Acquire(session).Flags(1<<52).Execute()))
	}
	entry := must(kv.KvGet(ctx, key).Execute())[0].KVEntry
	fmt.Println("flags", entry.Flags)
	fmt.Println("listed", *must(kv.KvGet(ctx, key).Keys(true).Execute())[0].String)

	defaults := must(client.ConfigAPI.ConfigGet(ctx, "service-defaults", "web").Execute())
	must(client.ConfigAPI.ConfigDelete(ctx, "service-defaults", "web").Execute())
	must(client.ConfigAPI.ConfigPut(ctx).ConfigEntry(*defaults).Execute())

	started := time.Now()
	must(kv.KvGet(ctx, key).Index(entry.ModifyIndex).Wait("500ms").Execute())
	fmt.Println("blocked", time.Since(started) >= 500*time.Millisecond)
	fmt.Println("value", must(kv.KvGet(ctx, key).Index(entry.ModifyIndex).Execute())[0].KVEntry.GetValue())
	fmt.Println("released", must(kv.KvPut(ctx, key).Body(body()).Release(holder).Execute()))
}
