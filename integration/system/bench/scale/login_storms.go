package main

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/trivium-mq/trivium/storage/wakeup"
)

const (
	// stormLead is how long the clients that fail have run when the valid ones arrive.
	stormLead = 6 * time.Second
	// retryInterval is that of a retired device.
	retryInterval = 5 * time.Second
	// validPerUser is how many valid clients use each way to log in, at each of two addresses.
	validPerUser = 5
)

// loginStorm is a number of clients that fail to log in, spread over all of loginClients.
type loginStorm struct {
	node   *node
	secure string // address of MQTT over TLS
	spread bool   // each client has an address of its own
	failed atomic.Int64
}

// failingClients are the kinds of client in a loginStorm. Each makes one attempt.
var failingClients = []struct {
	name    string
	pause   time.Duration // between attempts
	attempt func(s *loginStorm, ctx context.Context, client int)
}{
	{"retired devices", retryInterval, func(s *loginStorm, ctx context.Context, client int) {
		s.fail(ctx, client, fmt.Sprint("retired", client))
	}},
	{"guessers", 0, func(s *loginStorm, ctx context.Context, client int) {
		s.fail(ctx, client, fmt.Sprint("name", rand.Uint64()))
	}},
	{"unfinished handshakes", time.Second, (*loginStorm).stall},
}

// loginStorms logs in on every protocol beside clients that fail to, from their address and from another.
// No valid login may be refused.
func loginStorms(n *node, secure string) (err error) {
	for i := range 2 * len(loginClients) {
		user := fmt.Sprint("valid", i)
		if _, err := n.api().Try(http.MethodPut, "/api/users/"+user,
			fmt.Sprintf(`{"password":%q,"tags":["management"]}`, stormPassword)); err != nil {
			return err
		}
		if _, err := n.api().Try(http.MethodPut, "/api/permissions/%2F/"+user,
			`{"configure":".*","write":".*","read":".*"}`); err != nil {
			return err
		}
	}

	for _, kind := range failingClients {
		for _, size := range []int{10, 300, 10_000} {
			for _, spread := range []bool{false, true} {
				n.stop(syscall.SIGTERM) // empties the cache of passwords
				if _, err := n.start(); err != nil {
					return err
				}

				s := &loginStorm{node: n, secure: secure, spread: spread}
				stop := s.start(size, kind.pause, kind.attempt)
				err = cmp.Or(err, s.measure(fmt.Sprintf("%d %s", size, kind.name)))
				stop()
			}
		}
	}
	return err
}

// start runs clients until stop is called. They begin within the first half of stormLead.
func (s *loginStorm) start(clients int, pause time.Duration, attempt func(*loginStorm, context.Context, int)) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var all sync.WaitGroup
	for client := range clients {
		all.Go(func() {
			wakeup.Sleep(ctx, rand.N(stormLead/2))
			for ctx.Err() == nil {
				attempt(s, ctx, client)
				wakeup.Sleep(ctx, pause)
			}
		})
	}

	return func() {
		cancel()
		all.Wait()
	}
}

// measure logs the valid clients in after stormLead, reports their waits and returns the first refusal.
func (s *loginStorm) measure(what string) (refusal error) {
	begin := time.Now()
	time.Sleep(stormLead)

	var mu sync.Mutex
	var longest [2]time.Duration // at the address of the first failing client, and at another
	refused := 0
	var all sync.WaitGroup
	for i := range 2 * len(loginClients) * validPerUser {
		user := i / validPerUser
		way, place := loginClients[user/2], user%2
		from := []net.IP{s.source(0), net.IPv4(127, 2, 0, 1)}[place]
		all.Go(func() {
			asked := time.Now()
			err := withConnection(context.Background(), way.address(s.node), from, func(c net.Conn) error {
				return way.logIn(c, fmt.Sprint("valid", user), stormPassword)
			})

			mu.Lock()
			defer mu.Unlock()
			longest[place] = max(longest[place], time.Since(asked))
			if err != nil {
				refused++
				refusal = fmt.Errorf("a valid login with %s beside %s: %w", way.name, what, err)
			}
		})
	}
	all.Wait()

	from := "one address"
	if s.spread {
		from = "many"
	}
	report(what+", "+from, "%d refused; longest wait %.2f s at their address, %.2f s at another; %.0f failures a second, load average %s",
		refused, longest[0].Seconds(), longest[1].Seconds(), float64(s.failed.Load())/time.Since(begin).Seconds(), loadAverage())
	return refusal
}

// source returns the address of a failing client.
func (s *loginStorm) source(client int) net.IP {
	if !s.spread {
		client = 0
	}
	return net.IPv4(127, 1, byte(client/250), byte(1+client%250))
}

// fail logs in as a user who does not exist.
func (s *loginStorm) fail(ctx context.Context, client int, user string) {
	way := loginClients[client%len(loginClients)]
	_ = withConnection(ctx, way.address(s.node), s.source(client), func(c net.Conn) error {
		if way.logIn(c, user, "old") != nil {
			s.failed.Add(1)
		}
		return nil
	})
}

// largeHello is most of a TLS ClientHello of 64 kB.
var largeHello = "\x16\x03\x01\x3e\x80\x01\x00\xff\xf0\x03\x03" + strings.Repeat("\x00", 15994) +
	strings.Repeat("\x16\x03\x01\x3e\x80"+strings.Repeat("\x00", 16000), 3)

// stall sends the beginning of a handshake, and waits until the server closes the connection.
func (s *loginStorm) stall(ctx context.Context, client int) {
	beginnings := [][2]string{
		{s.secure, "\x16"},
		{s.secure, largeHello},
		{s.node.MQTT, "\x10"},
		{s.node.HTTP, "GET / HTTP/1.1\r\n"},
	}
	for _, way := range loginClients {
		if way.opening != "" {
			beginnings = append(beginnings, [2]string{way.address(s.node), way.opening})
		}
	}

	b := beginnings[client%len(beginnings)]
	_ = withConnection(ctx, b[0], s.source(client), func(c net.Conn) error {
		if _, err := io.WriteString(c, b[1]); err != nil {
			return err
		}
		_, err := io.Copy(io.Discard, c)
		return err
	})
}

// withConnection calls use with a connection that is reset afterwards, or when ctx ends. No socket
// stays in TIME_WAIT, so the ports of one address last.
func withConnection(ctx context.Context, address string, from net.IP, use func(net.Conn) error) error {
	dialer := net.Dialer{LocalAddr: &net.TCPAddr{IP: from}, KeepAlive: -1}
	c, err := dialer.DialContext(ctx, "tcp", address)
	if err != nil {
		return err
	}
	defer c.Close()
	defer context.AfterFunc(ctx, func() { _ = c.Close() })()

	return cmp.Or(c.(*net.TCPConn).SetLinger(0), use(c))
}
