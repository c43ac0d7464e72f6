// Package admin is the HTTP front-end. It serves health checks, metrics and a management
// API that is compatible with RabbitMQ's (rabbitmq-management 4.2), so that existing
// dashboards and scripts work.
//
// Every node runs a [Server], which answers for the whole cluster from the node's own broker. Package api declares the
// operations, package rest serves them, and package request decides who is logged in. The handlers are in the packages
// objects, accounts and cluster, whose routes.go pairs each operation with its handler.
package admin

import (
	"context"
	"errors"
	"fmt"
	"log"
	"net"
	"net/http"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/rs/zerolog"

	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/kernel/rules/account"
	"github.com/trivium-mq/trivium/protocols/admin/problem"
	"github.com/trivium-mq/trivium/protocols/admin/request"
	"github.com/trivium-mq/trivium/protocols/admin/rest"
	"github.com/trivium-mq/trivium/protocols/bridge"
	"github.com/trivium-mq/trivium/protocols/listener"
)

// Request limits.
const (
	maxHeader     = 32 << 10 // fits the largest token as a password
	headerTimeout = 5 * time.Second
	idleTimeout   = 2 * time.Minute
	// drainTime is how long Shutdown waits for in-flight requests and for connections that
	// have not sent a request yet.
	drainTime = 2 * time.Second
	// maxScrapes is how many responses to /metrics are built at once.
	maxScrapes = 2
)

// Server is a node's HTTP server. It is safe for concurrent use.
type Server struct {
	backend *request.Backend
	http    *http.Server

	fullMetrics, publicMetrics http.Handler // see nodeMetrics
}

// NewServer returns a Server that answers only health checks, /metrics and requests for the
// console's files until Open is called.
func NewServer(cfg request.Config) *Server {
	if cfg.Gatherer == nil {
		cfg.Gatherer = prometheus.NewRegistry()
	}
	if cfg.Input == nil {
		cfg.Input = account.NewInput(account.DefaultInput)
	}
	s := &Server{backend: request.NewBackend(cfg)}
	s.fullMetrics, s.publicMetrics = metricsHandlers(cfg.Gatherer)

	s.http = &http.Server{
		Handler:           request.WithForwarding(request.WithoutChallenge(s.newRouter()), cfg.Forwarding),
		ReadHeaderTimeout: headerTimeout,
		ReadTimeout:       rest.ReadTimeout,
		WriteTimeout:      rest.WriteTimeout,
		IdleTimeout:       idleTimeout,
		MaxHeaderBytes:    maxHeader,
		ErrorLog:          errorLog(cfg.Log),
		ConnState:         noteConnState,
		ConnContext:       request.ConnContext,
	}
	return s
}

// noteConnState tells the listener whether a connection is between two requests. idleTimeout applies then, whereas a
// request such as a trace may have no deadline, and needs TCP probes.
func noteConnState(c net.Conn, state http.ConnState) {
	isIdle := state == http.StateIdle
	listener.SetIdle(c, isIdle)
	listener.SetProbes(c, !isIdle)
}

// Open starts serving the API from b, which need not be ready yet. Call it once.
func (s *Server) Open(b *broker.Broker, bridges *bridge.Services, problems *problem.Service) {
	s.backend.Open(b, bridges, problems)
}

// Serve accepts connections from l. It returns nil after Shutdown, and the accept error
// otherwise.
func (s *Server) Serve(l net.Listener) error {
	if err := s.http.Serve(l); err != nil && !errors.Is(err, http.ErrServerClosed) {
		return fmt.Errorf("http listener %s: %w", l.Addr(), err)
	}
	return nil
}

// Shutdown stops accepting and waits up to 2 seconds for in-flight requests. If that time
// or ctx expires, it closes the remaining connections and returns an error.
func (s *Server) Shutdown(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, drainTime)
	defer cancel()
	if err := s.http.Shutdown(ctx); err != nil {
		_ = s.http.Close() // report Shutdown's error instead
		return fmt.Errorf("http shutdown: closed active connections: %w", err)
	}
	return nil
}

// errorLog sends net/http's messages (TLS errors, panics) to the node's log.
func errorLog(to zerolog.Logger) *log.Logger { return log.New(lineWriter{to}, "", 0) }

type lineWriter struct{ log zerolog.Logger }

func (w lineWriter) Write(p []byte) (int, error) {
	w.log.Warn().Str("http", strings.TrimSpace(string(p))).Msg("HTTP server error")
	return len(p), nil
}
