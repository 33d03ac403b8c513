// Package http2 uses Consul's Go client against the agent that the CONSUL_* variables name.
package http2

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net/http"
	"net/http/httptrace"
	"strings"
	"testing"

	"github.com/hashicorp/consul/api"
)

// The agent's limits.http_max_conns_per_client.
const limit = 20

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

var (
	config = api.DefaultConfig()
	client = must(api.NewClient(config))
)

func send(t *testing.T, method, target string, headers ...string) *http.Response {
	t.Helper()
	request := must(http.NewRequest(method, "https://"+config.Address+target, nil))
	request.Header.Set("X-Consul-Token", config.Token)
	for i := 0; i < len(headers); i += 2 {
		request.Header.Add(headers[i], headers[i+1])
	}
	response := must(config.HttpClient.Do(request))
	if response.ProtoMajor != 2 {
		t.Fatal(response.Proto)
	}
	return response
}

func expect(t *testing.T, response *http.Response, status int, text string) {
	t.Helper()
	defer response.Body.Close()
	if body := string(must(io.ReadAll(response.Body))); response.StatusCode != status || !strings.Contains(body, text) {
		t.Errorf("%s: %s", response.Status, body)
	}
}

func TestLargeBodies(t *testing.T) {
	value := bytes.Repeat([]byte("v"), 512<<10)
	must(client.KV().Put(&api.KVPair{Key: "large", Value: value}, &api.WriteOptions{Namespace: "team"}))
	snapshot, _, err := client.Snapshot().Save(nil)
	saved := must(io.ReadAll(must(snapshot, err)))
	must(client.KV().Delete("large", &api.WriteOptions{Namespace: "team"}))
	must(0, client.Snapshot().Restore(nil, bytes.NewReader(saved)))
	pair, _, err := client.KV().Get("large", &api.QueryOptions{Namespace: "team"})
	if !bytes.Equal(must(pair, err).Value, value) {
		t.Error("the value differs")
	}
	_, err = client.KV().Put(&api.KVPair{Key: "large", Value: bytes.Repeat(value, 20)}, nil)
	if refusal, ok := errors.AsType[api.StatusError](err); !ok || refusal.Code != 413 {
		t.Error(err)
	}
}

func TestRequestsAsInHTTP1(t *testing.T) {
	// The second request uses the HPACK dynamic table.
	for range 2 {
		expect(t, send(t, "GET", `/v1/catalog/nodes?filter=Node=="server1"`), 200, "server1")
	}
	expect(t, send(t, "GET", "/v1/catalog/nodes?unused="+strings.Repeat("x", 100_000)), 200, "server1")
	expect(t, send(t, "GET", "/v1/catalog/datacenters", "Praetor-Target", "/v1/status/leader"), 200, "dc1")
	expect(t, send(t, "GET", "/v1/catalog/datacenters", strings.Fields(strings.Repeat("X y ", 25_000))...), 431, "headers")
	expect(t, send(t, "HEAD", "/v1/catalog/nodes"), 405, "")
	expect(t, send(t, "PUT", "/v1/kv/origin", "Origin", "https://"+config.Address), 200, "true")
	expect(t, send(t, "PUT", "/v1/kv/origin", "Origin", "https://other.example"), 403, "")
}

func TestExpectContinue(t *testing.T) {
	// The body is written only after status 100.
	body, upload := io.Pipe()
	trace := httptrace.ClientTrace{Got100Continue: func() {
		go func() {
			must(upload.Write([]byte("value")))
			must(0, upload.Close())
		}()
	}}
	ctx, cancel := context.WithTimeout(httptrace.WithClientTrace(t.Context(), &trace), deadline)
	defer cancel()
	context.AfterFunc(ctx, func() { upload.CloseWithError(ctx.Err()) })
	request := must(http.NewRequestWithContext(ctx, "PUT", "https://"+config.Address+"/v1/kv/expected", body))
	request.Header.Set("X-Consul-Token", config.Token)
	request.Header.Set("Expect", "100-continue")
	response := must(config.HttpClient.Do(request))
	must(http.ParseTime(response.Header.Get("Date")))
	expect(t, response, 200, "true")
	expect(t, send(t, "GET", "/v1/kv/expected?raw"), 200, "value")
}

func TestStreamsCountAgainstTheLimit(t *testing.T) {
	must(client.KV().Put(&api.KVPair{Key: "watched"}, nil))
	_, meta, err := client.KV().Get("watched", nil)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	options := (&api.QueryOptions{WaitIndex: must(meta, err).LastIndex}).WithContext(ctx)
	results := make(chan error)
	for range limit + 1 {
		go func() {
			_, _, err := client.KV().Get("watched", options)
			results <- err
		}()
	}
	err = <-results
	if refusal, ok := errors.AsType[api.StatusError](err); !ok || refusal.Code != 429 {
		t.Fatal(err)
	}
	cancel()
	for range limit {
		if err := <-results; !errors.Is(err, context.Canceled) {
			t.Error(err)
		}
	}
	// Each streaming response counts against http_max_conns_per_client. The stream resets must have freed all those slots.
	for open := 0; open < limit; {
		if response := send(t, "GET", "/v1/agent/monitor"); response.StatusCode == 200 {
			defer response.Body.Close()
			open++
		} else {
			expect(t, response, 429, "")
		}
	}
	expect(t, send(t, "GET", "/v1/catalog/datacenters"), 429, "http_max_conns_per_client")
}
