package faults

import (
	"encoding/hex"
	"flag"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"
	"go.etcd.io/etcd/server/v3/storage/datadir"
	"go.etcd.io/etcd/server/v3/storage/wal"
	"go.etcd.io/etcd/tests/v3/robustness/model"
	"go.etcd.io/etcd/tests/v3/robustness/report"
	"go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"
)

var logReaderPath = flag.String("log-reader", "", "kvorum-log-requests")

const gapStatus = 3

// logCopies keeps kvorum's Raft logs from several times, because it recycles their segments.
type logCopies struct {
	t    *testing.T
	dirs []string
}

func (l *logCopies) add(members cluster) {
	if *serverPath == *controlPath {
		return
	}
	for _, m := range members {
		dir := l.t.TempDir()
		m.freeze()
		shell(l.t, "cp --sparse=always %s/member/kvorum/log/* %s", m.dataDir(), dir)
		m.signal(syscall.SIGCONT)
		l.dirs = append(l.dirs, dir)
	}
}

// persistedRequests returns all that the stopped members have committed.
func (l *logCopies) persistedRequests(members cluster) []model.EtcdRequest {
	var dirs []string
	if *serverPath == *controlPath {
		members.each(func(m *member) { dirs = append(dirs, m.dataDir()) })
	} else {
		l.add(members)
		dirs = append(dirs, l.toEtcdDataDir())
	}

	requests, err := report.PersistedRequests(zap.NewNop(), dirs)
	require.NoError(l.t, err)
	return requests
}

// toEtcdDataDir writes the requests to a WAL of etcd, so that its own code translates them for its model.
func (l *logCopies) toEtcdDataDir() string {
	reader := exec.Command(*logReaderPath, l.dirs...)
	reader.Stderr = os.Stderr
	output, err := reader.Output()
	if reader.ProcessState.ExitCode() == gapStatus {
		l.t.Skip("not validated: all members have recycled a segment before it was copied")
	}
	require.NoError(l.t, err)

	var entries []*raftpb.Entry
	for i, line := range strings.Fields(string(output)) {
		data, err := hex.DecodeString(line)
		require.NoError(l.t, err)
		entries = append(entries, &raftpb.Entry{Index: new(uint64(i + 1)), Data: data})
	}

	dir := l.t.TempDir()
	log, err := wal.Create(zap.NewNop(), datadir.ToWALDir(dir), nil)
	require.NoError(l.t, err)
	require.NoError(l.t, log.Save(&raftpb.HardState{Commit: new(uint64(len(entries)))}, entries))
	require.NoError(l.t, log.Close())
	return dir
}
