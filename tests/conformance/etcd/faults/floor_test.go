package faults

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// Each test is something that happens to hosts. The first member is the leader.

func TestFloorLeaderCrashes(t *testing.T)  { compare(t, func(c cluster) { c[0].kill() }) }
func TestFloorLeaderIsPaused(t *testing.T) { compare(t, func(c cluster) { c[0].freeze() }) }
func TestFloorCableIsPulled(t *testing.T)  { compare(t, func(c cluster) { c[1].drop("") }) }

func TestFloorPeerPortIsBlocked(t *testing.T) { compare(t, func(c cluster) { c[0].isolate() }) }
func TestFloorLeaderDiskFills(t *testing.T)   { compare(t, func(c cluster) { c.fillDiskOf(c[0]) }) }
func TestFloorFollowerDiskFills(t *testing.T) { compare(t, func(c cluster) { c.fillDiskOf(c[1]) }) }

func TestFloorOneLinkFails(t *testing.T) {
	compare(t, func(c cluster) { c[1].drop("ip saddr " + c[0].address) })
}

func TestFloorLinkLosesPackets(t *testing.T) {
	compare(t, func(c cluster) { c[0].drop("numgen random mod 100 < 2") })
}

func TestFloorSiteLosesPower(t *testing.T) {
	compare(t, func(c cluster) {
		c.each((*member).kill)
		c[1:].repair()
	})
}

func TestFloorHostsRebootInTurn(t *testing.T) {
	compare(t, func(c cluster) {
		for _, m := range c {
			m.stop()
			c.repair()
		}
	})
}

// fillDiskOf fills a disk, and then writes enough to use up the files that the member has allocated in advance.
func (c cluster) fillDiskOf(m *member) {
	m.fillDisk()
	client := c[2:].connect()
	for range 40 {
		ctx, cancel := context.WithTimeout(context.Background(), callTimeout)
		_, _ = client.Put(ctx, "ballast", strings.Repeat("x", 1<<20)) // Only the application's errors count.
		cancel()
	}
}

const (
	callTimeout = 5 * time.Second
	// An error is lasting if it still occurs this long after a change, by when the client has noticed a dead connection.
	settleTime  = 15 * time.Second
	observeTime = 2 * callTimeout
)

// A failure is a kind of call that has failed in one phase of a test.
type failure struct{ phase, call string }

// compare fails if an application sees a lasting error that it does not see with etcd.
func compare(t *testing.T, fault func(cluster)) {
	var control, tested map[failure][]error
	t.Run("control", func(t *testing.T) { control = observe(t, *controlPath, fault) })
	t.Run("server", func(t *testing.T) {
		tested = observe(t, *serverPath, fault)
		for failed, seen := range tested {
			if failed.phase != "transition" {
				assert.Contains(t, control, failed, "etcd does not return: %v", seen[0])
			}
		}
	})
}

func observe(t *testing.T, binary string, fault func(cluster)) map[failure][]error {
	members := startCluster(t, binary)
	var lock sync.Mutex
	phase, failures := "transition", map[failure][]error{}
	enter := func(next string) {
		lock.Lock()
		defer lock.Unlock()
		phase = next
	}

	// Long-lived streams stay on one member, so it takes several applications to have some on each.
	for number := range 6 {
		for name, call := range newApplication(t, members.connect(), fmt.Sprintf("app%d/", number)) {
			go repeat(t.Context(), call, func(err error) {
				lock.Lock()
				defer lock.Unlock()
				failed := failure{phase, name}
				failures[failed] = append(failures[failed], err)
			})
		}
	}

	settleAndObserve := func(phase string) {
		time.Sleep(settleTime)
		enter(phase)
		time.Sleep(observeTime)
		enter("transition")
	}
	fault(members.leaderFirst())
	settleAndObserve("during the fault")
	members.repair()
	settleAndObserve("after the repair")

	lock.Lock()
	defer lock.Unlock()
	for failed, seen := range failures {
		t.Logf("%s, %s: %d errors, such as: %v", failed.phase, failed.call, len(seen), seen[0])
	}
	return maps.Clone(failures)
}

func repeat(ctx context.Context, call func(context.Context) error, failed func(error)) {
	for ctx.Err() == nil {
		limited, cancel := context.WithTimeout(ctx, callTimeout)
		if err := call(limited); err != nil {
			failed(err)
		}
		cancel()
		time.Sleep(200 * time.Millisecond)
	}
}

// newApplication returns the calls of an application that never retries, and opens its watch and its lease only once.
func newApplication(t *testing.T, client *clientv3.Client, prefix string) map[string]func(context.Context) error {
	value := strings.Repeat("v", 1000)
	for i := range 30 {
		_, err := client.Put(t.Context(), fmt.Sprint(prefix, i), value)
		require.NoError(t, err)
	}
	events := client.Watch(t.Context(), prefix, clientv3.WithPrefix())
	lease, err := client.Grant(t.Context(), 60)
	require.NoError(t, err)
	renewals, err := client.KeepAlive(t.Context(), lease.ID)
	require.NoError(t, err)

	return map[string]func(context.Context) error{
		"put": func(ctx context.Context) error {
			_, err := client.Put(ctx, prefix+"0", value)
			return err
		},
		"get": func(ctx context.Context) error {
			_, err := client.Get(ctx, prefix+"0")
			return err
		},
		"list": func(ctx context.Context) error {
			stream, err := client.GetStream(ctx, prefix, clientv3.WithPrefix())
			if err == nil {
				_, err = clientv3.GetStreamToGetResponse(stream)
			}
			return err
		},
		"watch": func(ctx context.Context) error {
			select {
			case response, isOpen := <-events:
				if !isOpen {
					return errors.New("the watch has ended")
				}
				return response.Err()
			case <-ctx.Done():
				return errors.New("no event")
			}
		},
		"grant": func(ctx context.Context) error {
			_, err := client.Grant(ctx, 5)
			return err
		},
		"keep-alive": func(context.Context) error {
			select {
			case _, isOpen := <-renewals:
				if !isOpen {
					return errors.New("the lease is no longer renewed")
				}
			default:
			}
			return nil
		},
	}
}
