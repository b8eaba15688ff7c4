package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"sync"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// A burstCall is described in tests/it/slow_links/work.rs.
type burstCall struct {
	Kind  string
	Key   string
	Count int
	Bytes int
}

// A burstOutcome has the number and the total size of the returned values, or an error.
type burstOutcome struct {
	Count int    `json:"count"`
	Bytes int    `json:"bytes"`
	Error string `json:"error,omitempty"`
}

func (outcome *burstOutcome) add(value []byte) {
	outcome.Count++
	outcome.Bytes += len(value)
}

// runBursts reads JSON arrays of calls until stdin is closed. It runs the calls of each concurrently, leaving all retries
// to the client library, and prints their outcomes on one line.
func runBursts(endpoint string) error {
	client, err := connect(context.Background(), endpoint)
	if err != nil {
		return err
	}
	defer client.Close()
	input, output := json.NewDecoder(os.Stdin), json.NewEncoder(os.Stdout)
	for {
		var calls []burstCall
		if err := input.Decode(&calls); errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return err
		}
		outcomes := make([]burstOutcome, len(calls))
		var running sync.WaitGroup
		for index, call := range calls {
			running.Go(func() {
				if err := call.run(client, &outcomes[index]); err != nil {
					outcomes[index].Error = err.Error()
				}
			})
		}
		running.Wait()
		if err := output.Encode(outcomes); err != nil {
			return err
		}
	}
}

func (call burstCall) run(client *clientv3.Client, outcome *burstOutcome) error {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	switch call.Kind {
	case "put":
		_, err := client.Put(ctx, call.Key, strings.Repeat("v", call.Bytes))
		if err == nil {
			outcome.Count, outcome.Bytes = 1, call.Bytes
		}
		return err
	case "list":
		response, err := client.Get(ctx, call.Key, clientv3.WithPrefix())
		if err != nil {
			return err
		}
		for _, pair := range response.Kvs {
			outcome.add(pair.Value)
		}
		return nil
	case "take":
		response, err := client.Delete(ctx, call.Key, clientv3.WithPrefix(), clientv3.WithPrevKV())
		if err != nil {
			return err
		}
		for _, pair := range response.PrevKvs {
			outcome.add(pair.Value)
		}
		return nil
	case "watch":
		return call.watch(ctx, client, outcome)
	default:
		return fmt.Errorf("unknown kind of call %q", call.Kind)
	}
}

func (call burstCall) watch(ctx context.Context, client *clientv3.Client, outcome *burstOutcome) error {
	var revision int64
	for response := range client.Watch(ctx, call.Key, clientv3.WithPrefix(), clientv3.WithRev(1)) {
		if err := response.Err(); err != nil {
			return err
		}
		for _, event := range response.Events {
			if event.Kv.ModRevision <= revision {
				return errors.New("repeated or reordered event")
			}
			revision = event.Kv.ModRevision
			outcome.add(event.Kv.Value)
		}
		if outcome.Count >= call.Count {
			return nil
		}
	}
	return errors.New("the client has given up its watch")
}
