package faults

import (
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.etcd.io/etcd/tests/v3/robustness/client"
	"go.etcd.io/etcd/tests/v3/robustness/identity"
	"go.etcd.io/etcd/tests/v3/robustness/report"
	"go.etcd.io/etcd/tests/v3/robustness/traffic"
	"go.etcd.io/etcd/tests/v3/robustness/validate"
	"go.uber.org/zap"
	"go.uber.org/zap/zaptest"
	"golang.org/x/time/rate"
)

var duration = flag.Duration("duration", time.Minute, "time after which TestRobustness starts no new round")

const faultsPerRound = 4

var traffics = []traffic.Traffic{traffic.EtcdPutDeleteLease, traffic.Kubernetes, traffic.EtcdPut, traffic.KubernetesCreateDelete}

// With the longer timeouts, a write that was proposed again after a leader change still gets its response.
var requestTimeouts = []time.Duration{5 * time.Second, time.Second, 200 * time.Millisecond}

var injections = []struct {
	name   string
	inject func(*member)
}{
	{"kill", (*member).kill},
	{"stop", (*member).stop},
	{"freeze", (*member).freeze},
	{"isolate", (*member).isolate},
}

func TestRobustness(t *testing.T) {
	start, round, validated := time.Now(), 0, 0
	for ; round == 0 || time.Since(start) < *duration; round++ {
		traffic.RequestTimeout = requestTimeouts[round%len(requestTimeouts)]
		t.Run(fmt.Sprint(round), func(t *testing.T) {
			runRound(t, traffics[round%len(traffics)])
			validated++
		})
	}

	t.Logf("validated %d of %d rounds", validated, round)
	require.Greater(t, 2*validated, round, "too few rounds were validated")
}

func runRound(t *testing.T, load traffic.Traffic) {
	members := startCluster(t, *serverPath)
	logs := logCopies{t: t}

	reports := record(t, members, load, func() {
		for range faultsPerRound {
			time.Sleep(time.Second)
			logs.add(members)

			ordered := members.leaderFirst()
			victims := []cluster{ordered[:1], ordered[:1], ordered[1:2], ordered[:2], ordered}[rand.N(5)]
			fault := injections[rand.N(len(injections))]
			t.Logf("fault: %s %v", fault.name, victims.urls())
			victims.each(fault.inject)
			time.Sleep(rand.N(4 * time.Second))
			members.repair()
			logs.add(members)
		}
		time.Sleep(time.Second)
	})
	members.each((*member).stop)
	persisted := logs.persistedRequests(members)

	config := validate.Config{ExpectRevisionUnique: load.ExpectUniqueRevision()}
	logger := zaptest.NewLogger(t, zaptest.Level(zap.WarnLevel))
	result := validate.ValidateAndReturnVisualize(logger, config, reports, persisted, 5*time.Minute)
	// A check that was skipped is no error, so each must report its success.
	require.NoError(t, result.Error())
	require.Equal(t, validate.Success, result.Linearization.Status)
	require.Equal(t, validate.Success, result.Watch.Status)
	require.Equal(t, validate.Success, result.Serializable.Status)
	t.Logf("validated %d successful operations and %d persisted requests",
		traffic.CalculateStats(reports, 0, time.Hour).Successes, len(persisted))

	t.Log("dropping an event on purpose; the validator prints the difference")
	require.True(t, dropEvent(reports), "no watch has enough events")
	result = validate.ValidateAndReturnVisualize(zap.NewNop(), config, reports, persisted, 5*time.Minute)
	require.Equal(t, validate.Failure, result.Watch.Status, "the validator missed a dropped event")
}

// record runs etcd's traffic for as long as `faults` takes, and returns what its clients have seen.
func record(t *testing.T, members cluster, load traffic.Traffic, faults func()) []report.ClientReport {
	ctx, logger, urls := t.Context(), zap.NewNop(), members.urls()
	ids, start := identity.NewIDProvider(), time.Now()
	clients, watchers := client.NewSet(ids, start), client.NewSet(ids, start)
	defer clients.Close()
	defer watchers.Close()
	require.NoError(t, traffic.CheckEmptyDatabaseAtStart(ctx, logger, urls, clients))

	lastRevision, watched := make(chan int64, 1), make(chan error, 1)
	go func() {
		watched <- client.CollectClusterWatchEvents(ctx, client.CollectClusterWatchEventsParam{
			Lg: logger, Endpoints: urls, MaxRevisionChan: lastRevision, ClientSet: watchers,
		})
	}()

	var running sync.WaitGroup
	finished, finish := context.WithCancel(ctx)
	defer finish()
	profile := traffic.KeyValueMedium
	limiter := rate.NewLimiter(rate.Limit(profile.MaximalQPS), profile.BurstableQPS)
	keys, objects := traffic.NewKeyStore(10, "key"), traffic.NewKubernetesStorage()
	require.NoError(t, traffic.SimulateKeyValueTraffic(ctx, &running, &profile, urls, clients, load, traffic.RunTrafficLoopParam{
		QPSLimiter: limiter, IDs: ids, KeyStore: keys, Storage: objects, Finish: finished.Done(),
		LeaseIDStorage:                     identity.NewLeaseIDStorage(),
		NonUniqueRequestConcurrencyLimiter: traffic.NewConcurrencyLimiter(profile.MaxNonUniqueRequestConcurrency),
	}))
	require.NoError(t, traffic.SimulateWatchTraffic(ctx, &running, &traffic.WatchDefault, urls, clients, load, traffic.RunWatchLoopParam{
		Config: traffic.WatchDefault, QPSLimiter: limiter, KeyStore: keys, Storage: objects, Finish: finished.Done(), Logger: logger,
	}))
	require.NoError(t, traffic.SimulateCompactionTraffic(ctx, &running, &traffic.CompactionDefault, urls, clients, load,
		traffic.RunCompactLoopParam{Period: traffic.CompactionDefault.Period, Finish: finished.Done()}))

	faults()
	finish()
	running.Wait()

	// The validators need a history that ends with a successful write, which no compaction hides from the watchers.
	last, err := clients.NewClient(urls)
	require.NoError(t, err)
	response, err := last.Put(ctx, "end", "end")
	require.NoError(t, err)
	lastRevision <- response.Header.Revision
	require.NoError(t, <-watched)
	return slices.Concat(clients.Reports(), watchers.Reports())
}

// dropEvent removes an event from the middle of one watch.
func dropEvent(reports []report.ClientReport) bool {
	for _, seen := range reports {
		for _, watch := range seen.Watch {
			var withEvents []int
			for i, response := range watch.Responses {
				if len(response.Events) > 0 {
					withEvents = append(withEvents, i)
				}
			}
			if len(withEvents) >= 3 {
				middle := &watch.Responses[withEvents[1]]
				middle.Events = middle.Events[1:]
				return true
			}
		}
	}
	return false
}
