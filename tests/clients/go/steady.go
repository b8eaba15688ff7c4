package main

import (
	"bufio"
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
)

const steadyWorkers = 8

// loadTLS reads app.crt, app.key and ca.crt from dir once, as most programs do. It returns nil if dir is empty.
func loadTLS(dir string) (*tls.Config, error) {
	if dir == "" {
		return nil, nil
	}
	certificate, err := tls.LoadX509KeyPair(dir+"/app.crt", dir+"/app.key")
	if err != nil {
		return nil, err
	}
	pem, err := os.ReadFile(dir + "/ca.crt")
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(pem)
	return &tls.Config{Certificates: []tls.Certificate{certificate}, RootCAs: roots}, err
}

// runSteady runs puts, transactions and gets until stdin is closed, leaving all retries to the client library. It
// prints each failure and the totals.
func runSteady(endpoints string) error {
	tlsConfig, err := loadTLS(os.Getenv("CERTIFICATES"))
	if err != nil {
		return err
	}
	client, err := clientv3.New(clientv3.Config{
		TLS:         tlsConfig,
		Endpoints:   strings.Split(endpoints, ","),
		DialTimeout: 10 * time.Second,
		// Recommended by the documentation for clusters whose members restart.
		DialKeepAliveTime:    2 * time.Second,
		DialKeepAliveTimeout: 2 * time.Second,
		Logger:               zap.NewNop(),
	})
	if err != nil {
		return err
	}
	defer client.Close()
	stop := make(chan struct{})
	go func() {
		for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		}
		close(stop)
	}()
	var calls, failed atomic.Int64
	var workers sync.WaitGroup
	for worker := range steadyWorkers {
		workers.Go(func() {
			for number := 0; ; number++ {
				select {
				case <-stop:
					return
				case <-time.After(5 * time.Millisecond):
				}
				calls.Add(1)
				start := time.Now()
				if err := steadyCall(client, worker, number); err != nil {
					failed.Add(1)
					fmt.Printf("FAIL worker %d, call %d after %v: %v\n", worker, number, time.Since(start), err)
				}
			}
		})
	}
	workers.Wait()
	fmt.Printf("ok %d calls, %d failed\n", calls.Load(), failed.Load())
	return nil
}

func steadyCall(client *clientv3.Client, worker, number int) error {
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	key, value := fmt.Sprintf("steady/%d", worker), fmt.Sprint(number)
	switch number % 3 {
	case 0:
		_, err := client.Put(ctx, key, value)
		return err
	case 1:
		_, err := client.Txn(ctx).
			If(clientv3.Compare(clientv3.Version(key), ">", 0)).
			Then(clientv3.OpPut(key, value)).
			Commit()
		return err
	default:
		resp, err := client.Get(ctx, key)
		if err == nil && (len(resp.Kvs) != 1 || string(resp.Kvs[0].Value) != fmt.Sprint(number-1)) {
			err = fmt.Errorf("read %v after writing %d", resp.Kvs, number-1)
		}
		return err
	}
}
