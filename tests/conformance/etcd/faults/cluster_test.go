// Package faults runs etcd's traffic generator and its client against three members under faults.
//
// It needs root, and network and mount namespaces of its own. `cargo xtask conformance` provides those.
package faults

import (
	"context"
	"flag"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
)

var (
	serverPath  = flag.String("server", "", "the server under test, which takes etcd's flags")
	controlPath = flag.String("control", "", "a real etcd")
)

// A member has a network namespace and a disk of its own.
type member struct {
	t                  *testing.T
	name, address      string
	binary, peers      string
	disk, logFile, url string
	process            *exec.Cmd
}

type cluster []*member

// Numbers the clusters, because the kernel removes the devices of an earlier one with a delay.
var clusterCount int

func shell(t *testing.T, format string, arguments ...any) {
	t.Helper()
	script := fmt.Sprintf(format, arguments...)
	output, err := exec.Command("sh", "-ec", script).CombinedOutput()
	require.NoError(t, err, "%s: %s", script, output)
}

// startCluster returns once all members are ready. They are removed when the test ends.
func startCluster(t *testing.T, binary string) (members cluster) {
	clusterCount++
	bridge, subnet := fmt.Sprintf("site%d", clusterCount), fmt.Sprintf("10.%d.%d", clusterCount/256, clusterCount%256)
	shell(t, "ip link add %[1]s address 02:00:00:00:00:01 up type bridge; ip address add %[2]s.254/24 dev %[1]s", bridge, subnet)

	var peers []string
	for number := 1; number <= 3; number++ {
		m := &member{t: t, binary: binary, disk: t.TempDir(), logFile: filepath.Join(t.TempDir(), "log")}
		m.name, m.address = fmt.Sprintf("%s-%d", bridge, number), fmt.Sprintf("%s.%d", subnet, number)
		m.url = "http://" + m.address + ":2379"
		shell(t, `ip netns add %[1]s
			ip link add %[1]s up master %[2]s type veth peer eth0 netns %[1]s
			ip -n %[1]s address add %[3]s/24 dev eth0
			ip -n %[1]s link set eth0 up
			ip -n %[1]s link set lo up
			mount -t tmpfs -o size=600m none %[4]s`, m.name, bridge, m.address, m.disk)
		t.Cleanup(m.remove)

		members = append(members, m)
		peers = append(peers, m.name+"=http://"+m.address+":2380")
	}

	for _, m := range members {
		m.peers = strings.Join(peers, ",")
	}
	members.repair()
	return members
}

func (m *member) dataDir() string { return filepath.Join(m.disk, "data") }

func (m *member) start() {
	log, err := os.OpenFile(m.logFile, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	require.NoError(m.t, err)
	defer log.Close()

	peerURL := "http://" + m.address + ":2380"
	m.process = exec.Command("ip", "netns", "exec", m.name, m.binary,
		"--name", m.name, "--data-dir", m.dataDir(), "--initial-cluster", m.peers,
		"--listen-client-urls", m.url, "--advertise-client-urls", m.url,
		"--listen-peer-urls", peerURL, "--initial-advertise-peer-urls", peerURL)
	m.process.Stdout, m.process.Stderr = log, log
	require.NoError(m.t, m.process.Start())
}

func (m *member) signal(signal syscall.Signal) {
	if m.process != nil {
		require.NoError(m.t, m.process.Process.Signal(signal))
	}
}

func (m *member) stopWith(signal syscall.Signal) {
	if m.process != nil {
		m.signal(signal)
		_ = m.process.Wait() // The signal is an expected cause of the exit.
		m.process = nil
	}
}

func (m *member) kill()   { m.stopWith(syscall.SIGKILL) }
func (m *member) stop()   { m.stopWith(syscall.SIGTERM) }
func (m *member) freeze() { m.signal(syscall.SIGSTOP) }

// hasExited reports whether the process has ended by itself.
func (m *member) hasExited() bool {
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", m.process.Process.Pid))
	require.NoError(m.t, err)
	return strings.Contains(string(status), "(zombie)")
}

// drop discards the incoming packets that match an expression of nftables.
func (m *member) drop(match string) {
	shell(m.t, "ip netns exec %s nft 'table ip faults { chain input { type filter hook input priority 0; %s drop; }; }'", m.name, match)
}

// isolate cuts the member off from its peers. Clients still reach it.
func (m *member) isolate() {
	m.drop("tcp dport 2380")
	m.drop("tcp sport 2380")
}

func (m *member) fillDisk() {
	// The command ends with an error when the disk is full.
	shell(m.t, "! cat /dev/zero >%s/filler", m.disk)
}

func (m *member) isReady() bool {
	response, err := (&http.Client{Timeout: time.Second}).Get(m.url + "/readyz")
	if err != nil {
		return false
	}
	response.Body.Close()
	return response.StatusCode == http.StatusOK
}

func (m *member) remove() {
	m.kill()
	shell(m.t, "ip netns delete %s; umount --lazy %s", m.name, m.disk)
	if m.t.Failed() {
		log, err := os.ReadFile(m.logFile)
		require.NoError(m.t, err)
		m.t.Logf("end of the log of %s:\n%s", m.name, log[max(0, len(log)-8000):])
	}
}

// repair ends all faults, and waits until all members are ready.
func (c cluster) repair() {
	for _, m := range c {
		shell(m.t, "ip netns exec %s nft flush ruleset; rm -f %s/filler", m.name, m.disk)
		m.signal(syscall.SIGCONT)
		// etcd exits when its disk is full. kvorum must not exit by itself.
		if m.process != nil && m.binary == *controlPath && m.hasExited() {
			m.kill()
		}
		if m.process == nil {
			m.start()
		}
	}
	for _, m := range c {
		require.Eventually(m.t, m.isReady, time.Minute, 100*time.Millisecond, "%s is not ready", m.name)
	}
}

func (c cluster) each(action func(*member)) {
	for _, m := range c {
		action(m)
	}
}

func (c cluster) urls() (urls []string) {
	c.each(func(m *member) { urls = append(urls, m.url) })
	return urls
}

// connect returns a client with all endpoints, and with keep-alive pings as Kubernetes has them.
func (c cluster) connect() *clientv3.Client {
	client, err := clientv3.New(clientv3.Config{
		Endpoints: c.urls(), Logger: zap.NewNop(),
		DialKeepAliveTime: 10 * time.Second, DialKeepAliveTimeout: time.Second,
	})
	require.NoError(c[0].t, err)
	c[0].t.Cleanup(func() { client.Close() })
	return client
}

// leaderFirst returns the members, starting with the leader.
func (c cluster) leaderFirst() (ordered cluster) {
	client := c.connect()
	defer client.Close()
	require.Eventually(c[0].t, func() bool {
		for i, m := range c {
			ctx, cancel := context.WithTimeout(context.Background(), time.Second)
			status, err := client.Status(ctx, m.url)
			cancel()
			if err == nil && status.Leader == status.Header.MemberId {
				ordered = cluster{m, c[(i+1)%3], c[(i+2)%3]}
			}
		}
		return ordered != nil
	}, time.Minute, 50*time.Millisecond, "no leader")
	return ordered
}
