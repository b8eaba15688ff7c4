package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

const (
	contenders = 50
	// Contenders whose sessions expire while they are waiting.
	expiringWaiters = 4
	// Minimum number of turns for each regular contender.
	steadyTurns = 2
)

// Number of holders that lose the lock in each way: by stopping their keep-alive, and by being paused until another
// contender holds it. Each one delays the test by a lease TTL.
var losers = numberFromEnv("KVORUM_TEST_SCALE", 1)

// The server may raise this to its minimum TTL.
const shortTTL = 1

var contestChecks = []check{
	{"fencing: the history checker detects violations", func(context.Context, *clientv3.Client) {
		ok(testCheckHistory())
	}},
	{"fencing: 50 contenders on one mutex and one election", func(ctx context.Context, c *clientv3.Client) {
		failed := make(chan error)
		kinds := []string{"mutex", "election"}
		for _, kind := range kinds {
			go func() { failed <- runContest(ctx, c, kind) }()
		}
		for range kinds {
			ok(<-failed)
		}
	}},
}

type contest struct {
	kind, prefix, resource, endpoint string
	client                           *clientv3.Client
	// Store revision at the start of the contest.
	revision int64
	outside  *gate
	// Holders that have yet to lose the lock. Regular contenders continue until then, so that each has a successor.
	losing atomic.Int32
	// Closed when every contender has joined the queue.
	queued chan struct{}
}

// outcome is the result of one contender.
type outcome struct {
	name string
	err  error
}

func runContest(ctx context.Context, c *clientv3.Client, kind string) error {
	t := &contest{
		kind: kind, prefix: "contest/" + kind, resource: "protected/" + kind, endpoint: c.Endpoints()[0],
		client: c, outside: newGate(), queued: make(chan struct{}),
	}
	t.losing.Store(int32(2 * losers))
	opener, err := concurrency.NewSession(c)
	if err != nil {
		return err
	}
	now, err := c.Get(ctx, t.resource)
	if err != nil {
		return err
	}
	t.revision = now.Header.Revision
	first := newTurn(kind, c, opener, t.prefix)
	if err := first.begin(ctx); err != nil {
		return err
	}
	outcomes := t.start(ctx)
	// First wait for the opener and all contenders to join, then for the expiring ones to leave.
	if err := t.waitForArrivals(ctx, 1+contenders); err != nil {
		return err
	}
	close(t.queued)
	if err := t.waitForQueue(ctx, 1+contenders-expiringWaiters); err != nil {
		return err
	}
	if err := errors.Join(first.end(ctx), opener.Close()); err != nil {
		return err
	}
	for range contenders {
		if done := <-outcomes; done.err != nil {
			return fmt.Errorf("%s, %s: %w", kind, done.name, done.err)
		}
	}
	return t.verify(ctx)
}

func (t *contest) start(ctx context.Context) <-chan outcome {
	outcomes := make(chan outcome, contenders)
	run := func(name string, contend func(ctx context.Context, name string) error) {
		go func() { outcomes <- outcome{name, contend(ctx, name)} }()
	}
	for n := range contenders {
		switch {
		case n < expiringWaiters:
			run(fmt.Sprintf("expiring-%d", n), t.expireWaiting)
		case n < expiringWaiters+losers:
			run(fmt.Sprintf("lapsing-%d", n), t.lapse)
		case n < expiringWaiters+2*losers:
			run(fmt.Sprintf("frozen-%d", n), t.freeze)
		default:
			run(fmt.Sprintf("steady-%d", n), t.takeTurns)
		}
	}
	return outcomes
}

// waitForArrivals waits until want contenders have joined the queue. On a slow host, one with a short TTL may leave it
// again between two reads, so this watches the queue.
func (t *contest) waitForArrivals(ctx context.Context, want int) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	arrived := 0
	options := []clientv3.OpOption{clientv3.WithPrefix(), clientv3.WithRev(t.revision + 1), clientv3.WithFilterDelete()}
	for response := range t.client.Watch(ctx, t.prefix+"/", options...) {
		if err := response.Err(); err != nil {
			return err
		}
		if arrived += len(response.Events); arrived >= want {
			return nil
		}
	}
	return fmt.Errorf("%d of %d contenders have arrived: %w", arrived, want, ctx.Err())
}

// waitForQueue waits until at most limit contenders are in the queue.
func (t *contest) waitForQueue(ctx context.Context, limit int64) error {
	for {
		waiting, err := t.client.Get(ctx, t.prefix+"/", clientv3.WithPrefix(), clientv3.WithCountOnly())
		if err != nil {
			return fmt.Errorf("waiting for a queue of %d: %w", limit, err)
		}
		if waiting.Count <= limit {
			return nil
		}
		time.Sleep(20 * time.Millisecond)
	}
}

// session opens a separate connection for each contender, as separate applications would.
func (t *contest) session(ctx context.Context, ttl int) (*clientv3.Client, *concurrency.Session, error) {
	client, err := connect(ctx, t.endpoint)
	if err != nil {
		return nil, nil, err
	}
	session, err := concurrency.NewSession(client, concurrency.WithTTL(ttl))
	if err != nil {
		return nil, nil, errors.Join(err, client.Close())
	}
	return client, session, nil
}

func value(token int64, name string) string { return fmt.Sprintf("%d %s", token, name) }

// takeTurns never loses its session, so all writes during its turn must be accepted.
func (t *contest) takeTurns(ctx context.Context, name string) error {
	client, session, err := t.session(ctx, 60)
	if err != nil {
		return err
	}
	defer client.Close()
	for done := 0; done < steadyTurns || t.losing.Load() > 0; done++ {
		mine := newTurn(t.kind, client, session, t.prefix)
		if err := mine.begin(ctx); err != nil {
			return err
		}
		for range 2 {
			if err := mine.put(ctx, t.resource, value(mine.token(), name)); err != nil {
				return err
			}
			if !t.outside.admits(mine.token()) {
				return fmt.Errorf("the gate rejects token %d during its turn", mine.token())
			}
		}
		if err := mine.end(ctx); err != nil {
			return err
		}
	}
	return session.Close()
}

// expireWaiting lets its session expire in the queue. A mutex reports that, while an election lets it believe that it
// is the leader. In both cases, its write must be rejected.
func (t *contest) expireWaiting(ctx context.Context, name string) error {
	client, session, err := t.session(ctx, shortTTL)
	if err != nil {
		return err
	}
	defer client.Close()
	go func() {
		<-t.queued
		session.Orphan()
	}()
	mine := newTurn(t.kind, client, session, t.prefix)
	err = mine.begin(ctx)
	if errors.Is(err, concurrency.ErrSessionExpired) {
		return nil
	}
	if err != nil {
		return err
	}
	if err := mine.put(ctx, t.resource, value(mine.token(), name)); !errors.Is(err, errLockLost) {
		return fmt.Errorf("write after session expiry: got %v", err)
	}
	return nil
}

// hold acquires the lock and writes once. It retries if the session expires first, as it may on a slow host.
func (t *contest) hold(ctx context.Context, name string) (*clientv3.Client, *concurrency.Session, turn, error) {
	for {
		client, session, err := t.session(ctx, shortTTL)
		if err != nil {
			return nil, nil, nil, err
		}
		mine := newTurn(t.kind, client, session, t.prefix)
		if err = mine.begin(ctx); err == nil {
			err = mine.put(ctx, t.resource, value(mine.token(), name))
		}
		if err == nil {
			return client, session, mine, nil
		}
		client.Close()
		if !errors.Is(err, errLockLost) && !errors.Is(err, concurrency.ErrSessionExpired) {
			return nil, nil, nil, err
		}
	}
}

// lapse stops its keep-alive during its turn, and writes again after another contender has acquired the lock.
func (t *contest) lapse(ctx context.Context, name string) error {
	client, session, mine, err := t.hold(ctx, name)
	if err != nil {
		return err
	}
	defer client.Close()
	session.Orphan()
	if err := t.outside.waitAbove(ctx, mine.token()); err != nil {
		return err
	}
	if err := mine.put(ctx, t.resource, value(mine.token(), name)); !errors.Is(err, errLockLost) {
		return fmt.Errorf("a stale write: got %v", err)
	}
	if t.outside.admits(mine.token()) {
		return fmt.Errorf("the gate admits the stale token %d", mine.token())
	}
	// A late release must not end the current holder's turn. The history check would detect that.
	if err := mine.end(ctx); err != nil {
		return err
	}
	t.losing.Add(-1)
	return nil
}

// freeze is like lapse, but pauses a whole child process, as when a virtual machine is suspended.
func (t *contest) freeze(ctx context.Context, name string) error {
	program, err := os.Executable()
	if err != nil {
		return err
	}
	child := exec.CommandContext(ctx, program, "hold", t.endpoint, t.kind, t.prefix, t.resource, name)
	child.Stderr = os.Stderr
	input, err := child.StdinPipe()
	if err != nil {
		return err
	}
	output, err := child.StdoutPipe()
	if err != nil {
		return err
	}
	if err := child.Start(); err != nil {
		return err
	}
	err = t.thaw(ctx, child.Process, input, bufio.NewReader(output))
	if err != nil {
		// SIGKILL also ends a stopped process.
		child.Process.Kill()
	}
	return errors.Join(err, child.Wait())
}

func (t *contest) thaw(ctx context.Context, child *os.Process, input io.Writer, output *bufio.Reader) error {
	var token int64
	if _, err := fmt.Fscanf(output, "holds %d\n", &token); err != nil {
		return fmt.Errorf("the child did not acquire the lock: %w", err)
	}
	if err := child.Signal(syscall.SIGSTOP); err != nil {
		return err
	}
	if err := t.outside.waitAbove(ctx, token); err != nil {
		return err
	}
	if err := child.Signal(syscall.SIGCONT); err != nil {
		return err
	}
	if _, err := fmt.Fprintln(input, "write"); err != nil {
		return err
	}
	result, err := output.ReadString('\n')
	if err != nil {
		return err
	}
	if result = strings.TrimSpace(result); result != "rejected, session expired" {
		return fmt.Errorf("unexpected result from the resumed child: %q", result)
	}
	if t.outside.admits(token) {
		return fmt.Errorf("the gate admits the stale token %d", token)
	}
	t.losing.Add(-1)
	return nil
}

// holdAndWrite runs in the child process. It acquires the lock, prints its token, writes after reading a line from
// stdin, and prints the result.
func holdAndWrite(endpoint, kind, prefix, resource, name string) error {
	ctx, cancel := context.WithTimeout(context.Background(), checkTimeout)
	defer cancel()
	t := &contest{kind: kind, prefix: prefix, resource: resource, endpoint: endpoint}
	client, session, mine, err := t.hold(ctx, name)
	if err != nil {
		return err
	}
	defer client.Close()
	fmt.Printf("holds %d\n", mine.token())
	if _, err := bufio.NewReader(os.Stdin).ReadString('\n'); err != nil {
		return err
	}
	if err := mine.put(ctx, resource, value(mine.token(), name)); !errors.Is(err, errLockLost) {
		return fmt.Errorf("a stale write: got %v", err)
	}
	select {
	case <-session.Done():
	case <-ctx.Done():
		return errors.New("the session did not detect the expiry of its lease")
	}
	if err := mine.end(ctx); err != nil {
		return err
	}
	fmt.Println("rejected, session expired")
	return nil
}

func (t *contest) verify(ctx context.Context) error {
	writes, err := acceptedWrites(ctx, t.client, t.resource, t.revision+1)
	if err != nil {
		return err
	}
	if err := checkHistory(writes); err != nil {
		return fmt.Errorf("%s: %w", t.kind, err)
	}
	if got, want := len(holders(writes)), contenders-expiringWaiters; got != want {
		return fmt.Errorf("%s: %d contenders had a turn, want %d: %v", t.kind, got, want, holders(writes))
	}
	return t.waitForQueue(ctx, 0)
}

func numberFromEnv(name string, fallback int) int {
	text, set := os.LookupEnv(name)
	if !set {
		return fallback
	}
	number, err := strconv.Atoi(text)
	if err != nil {
		fmt.Fprintf(os.Stderr, "%s=%s is not a number\n", name, text)
		os.Exit(2)
	}
	return number
}
