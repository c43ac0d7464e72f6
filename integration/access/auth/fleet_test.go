package auth

import (
	"context"
	"fmt"
	"io"
	"net"
	"runtime"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/metasvc/catalog"
	"github.com/trivium-mq/trivium/metasvc/controller"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire/wiretest"
)

// loginFrom connects with MQTT 3.1.1 from a loopback address, and returns the CONNACK's code.
func (n *node) loginFrom(ctx context.Context, host byte, user, password string) (byte, error) {
	dialer := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.IPv4(127, 0, 0, host)}}
	conn, err := dialer.DialContext(ctx, "tcp", n.MQTT)

	if err != nil {
		return 0, err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	req := wiretest.ConnectRequest{
		Version:     wire.V311,
		Clean:       true,
		ClientID:    user,
		User:        user,
		HasUser:     true,
		Password:    []byte(password),
		HasPassword: true,
	}

	if _, err := conn.Write(req.Append(nil)); err != nil {
		return 0, err
	}
	var connack [4]byte
	_, err = io.ReadFull(conn, connack[:])
	return connack[3], err
}

func TestFleetLogsInDuringFloodOfWrongPasswords(t *testing.T) {
	slow.Skip(t)
	if runtime.GOOS != "linux" {
		t.Skip("needs several loopback addresses")
	}
	const devices = 1000
	n := start(t, t.TempDir())

	// The devices get copies of one user's hashes, which saves a minute of bcrypt. Each still
	// needs a check of its own, because the cache of passwords is by user.
	n.user(t, "secret")
	model, _ := n.Directory().User("secret")
	_, err := n.Controller.Update(soon(t), func(tx *controller.Tx) error {
		for i := range devices {
			u := *model
			u.Name = fmt.Sprint("device", i)
			tx.Add(catalog.PutUser{User: u})
			tx.Add(catalog.PutPermission{Permission: kernel.Permission{Tenant: kernel.DefaultTenant, User: u.Name}})
		}
		return nil
	})
	must(t, err)

	ctx, cancel := context.WithCancel(t.Context())
	var clients sync.WaitGroup
	defer clients.Wait()
	defer cancel()
	pace := time.NewTicker(time.Millisecond)
	t.Cleanup(pace.Stop)

	for i := range 200 {
		clients.Go(func() {
			for guess := i; ctx.Err() == nil; guess += 7 {
				code, err := n.loginFrom(ctx, byte(2+i%4), fmt.Sprint("device", guess%(2*devices)), "wrong")
				if err == nil && code == 0 {
					t.Error("a wrong password was accepted")
				}
				<-pace.C
			}
		})
	}

	before := cpuTime(t)
	answered := make(chan struct{}, devices)
	for i := range devices {
		clients.Go(func() {
			code, err := n.loginFrom(ctx, 1, fmt.Sprint("device", i), "secret")
			if ctx.Err() == nil && (code != 0 || err != nil) {
				t.Errorf("device %d: got CONNACK %d and error %v, want success", i, code, err)
			}
			answered <- struct{}{}
		})
	}

	// The limit is a minute of two cores. Elapsed time would also count the work of other processes.
	for i := range devices {
		harness.Receive(t, answered)
		if used := cpuTime(t) - before; used > 2*time.Minute {
			t.Fatalf("got %d logins in %v of CPU time, want all %d", i+1, used, devices)
		}
	}
}

// cpuTime returns the CPU time that this process, and so the node, has used.
func cpuTime(t *testing.T) time.Duration {
	var usage syscall.Rusage
	must(t, syscall.Getrusage(syscall.RUSAGE_SELF, &usage))
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}
