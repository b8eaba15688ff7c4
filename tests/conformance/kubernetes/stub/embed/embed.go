// Package embed stands in for etcd's package of the same name. It starts an
// external server: the program in STORE_BINARY, with etcd's flags.
package embed

import (
	"bytes"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/transport"
)

// Config holds only the settings that Kubernetes' tests touch, so that a test
// which needs another one fails to compile.
type Config struct {
	Name, Dir, InitialCluster             string
	ListenPeerUrls, AdvertisePeerUrls     []url.URL
	ListenClientUrls, AdvertiseClientUrls []url.URL
	ClientTLSInfo                         transport.TLSInfo
	QuotaBackendBytes                     int64
	WatchProgressNotifyInterval           time.Duration
	UnsafeNoFsync                         bool
	ZapLoggerBuilder                      any // Unused: the server logs to a file.
}

func NewConfig() *Config { return &Config{Name: "default"} }

func NewZapLoggerBuilder(logger any) any { return logger }

func (c *Config) InitialClusterFromName(name string) string {
	return name + "=" + c.AdvertisePeerUrls[0].String()
}

func texts(urls []url.URL) (out []string) {
	for _, u := range urls {
		out = append(out, u.String())
	}
	return out
}

func (c *Config) flags() (out []string) {
	add := func(name string, value any) {
		switch text := fmt.Sprint(value); text {
		case "", "0", "0s", "false": // Keep the server's default.
		default:
			out = append(out, "--"+name+"="+text)
		}
	}
	add("name", c.Name)
	add("data-dir", filepath.Join(c.Dir, "data"))
	add("initial-cluster", c.InitialCluster)
	add("listen-peer-urls", strings.Join(texts(c.ListenPeerUrls), ","))
	add("initial-advertise-peer-urls", strings.Join(texts(c.AdvertisePeerUrls), ","))
	add("listen-client-urls", strings.Join(texts(c.ListenClientUrls), ","))
	add("advertise-client-urls", strings.Join(texts(c.AdvertiseClientUrls), ","))
	add("cert-file", c.ClientTLSInfo.CertFile)
	add("key-file", c.ClientTLSInfo.KeyFile)
	add("trusted-ca-file", c.ClientTLSInfo.TrustedCAFile)
	add("client-cert-auth", c.ClientTLSInfo.ClientCertAuth)
	add("quota-backend-bytes", c.QuotaBackendBytes)
	add("watch-progress-notify-interval", c.WatchProgressNotifyInterval)
	add("unsafe-no-fsync", c.UnsafeNoFsync)
	return out
}

// Etcd is a running server process. It also plays its own server and cluster.
type Etcd struct {
	Server        *Etcd
	urls          []string
	process       *os.Process
	stopping      atomic.Bool
	ready, exited chan struct{}
	failure       chan error
}

// StartEtcd returns once the server is healthy.
func StartEtcd(c *Config) (*Etcd, error) {
	binary := os.Getenv("STORE_BINARY")
	if binary == "" {
		return nil, errors.New("STORE_BINARY is not set")
	}
	log, err := os.CreateTemp(c.Dir, "*.log")
	if err != nil {
		return nil, err
	}
	defer log.Close()
	cmd := exec.Command(binary, c.flags()...)
	cmd.Stdout, cmd.Stderr = log, log
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := cmd.Start(); err != nil {
		return nil, err
	}
	e := &Etcd{
		urls:    texts(c.AdvertiseClientUrls),
		process: cmd.Process,
		ready:   make(chan struct{}),
		exited:  make(chan struct{}),
		failure: make(chan error, 1),
	}
	e.Server = e
	go func() {
		status := cmd.Wait()
		if !e.stopping.Load() {
			output, _ := os.ReadFile(log.Name())
			if bytes.Contains(output, []byte("in use")) {
				status = syscall.EADDRINUSE
			}
			e.failure <- fmt.Errorf("the server ended: %w\n%s", status, output)
		}
		close(e.failure)
		close(e.exited)
	}()
	if err := e.awaitHealth(c.ClientTLSInfo); err != nil {
		e.Close()
		return nil, err
	}
	close(e.ready)
	return e, nil
}

func (e *Etcd) awaitHealth(info transport.TLSInfo) error {
	tls, err := info.ClientConfig()
	if err != nil {
		return err
	}
	client := http.Client{
		Timeout:   2 * time.Second,
		Transport: &http.Transport{TLSClientConfig: tls, DisableKeepAlives: true},
	}
	for deadline := time.Now().Add(time.Minute); time.Now().Before(deadline); {
		select {
		case failure := <-e.failure:
			return failure
		case <-time.After(20 * time.Millisecond):
		}
		var response *http.Response
		if response, err = client.Get(e.urls[0] + "/health"); err == nil {
			response.Body.Close()
			if response.StatusCode == http.StatusOK {
				return nil
			}
			err = errors.New(response.Status)
		}
	}
	return fmt.Errorf("the server did not become healthy: %w", err)
}

func (e *Etcd) Close() {
	e.stopping.Store(true)
	_ = e.process.Kill()
	<-e.exited
}

func (e *Etcd) Stop()                        { e.Close() }
func (e *Etcd) Err() <-chan error            { return e.failure }
func (e *Etcd) ReadyNotify() <-chan struct{} { return e.ready }
func (e *Etcd) Cluster() *Etcd               { return e }
func (e *Etcd) ClientURLs() []string         { return e.urls }
