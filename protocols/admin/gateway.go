package admin

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httputil"
	"slices"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	"github.com/rs/zerolog"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/alarm"
	"github.com/trivium-mq/trivium/protocols/admin/console"
)

// forwardTimeout is how long a follower waits for the leader's response headers.
const forwardTimeout = 30 * time.Second

// importTimeout replaces forwardTimeout and writeTimeout for an import of definitions.
const importTimeout = 30 * time.Minute

// GatewayConfig configures a Gateway.
type GatewayConfig struct {
	// Ready returns nil if the node can serve clients, directly or through the leader, and
	// the reason otherwise.
	Ready func() error
	// Opened is closed when the node has opened its storage. Until then, requests other
	// than health checks and metrics wait for up to 5 seconds. Nil means already open.
	Opened <-chan struct{}
	// Forward opens a connection to the leader for a request received on client. It is nil
	// for a single node.
	Forward func(ctx context.Context, client net.Conn) (net.Conn, error)
	// Cluster returns the backend of /api/cluster, or nil if there is none. The field may
	// be nil.
	Cluster func() Cluster
	// Backups returns the backend of /api/backup. The field may be nil.
	Backups func() Backups
	// Local returns the source of this node's alarms. If the field is nil, the leader
	// reports its own.
	Local func() Local
	// Sessions returns the backend of console logins. The field may be nil.
	Sessions func() Sessions
	// Gatherer provides /metrics. If it is nil, the page is empty.
	Gatherer prometheus.Gatherer
	Log      zerolog.Logger
}

// Gateway is a node's HTTP server. It handles the console's files and logins, health
// checks, metrics, backups and cluster operations itself, and passes all other requests to
// the leader's Server, which may be on another node. It is safe for concurrent use.
type Gateway struct {
	cfg         GatewayConfig
	http        *http.Server
	local       *http.ServeMux
	proxy       *httputil.ReverseProxy
	importProxy *httputil.ReverseProxy // proxy with importTimeout
	server      atomic.Pointer[Server]
}

// NewGateway returns a Gateway that has no local Server yet.
func NewGateway(cfg GatewayConfig) *Gateway {
	if cfg.Gatherer == nil {
		cfg.Gatherer = prometheus.NewRegistry()
	}
	g := &Gateway{cfg: cfg, local: http.NewServeMux()}
	g.local.HandleFunc("GET /health/live", live)
	g.local.HandleFunc("GET /health/ready", g.ready)
	g.local.HandleFunc("GET /health", g.ready)
	g.local.Handle("GET /metrics", promhttp.HandlerFor(cfg.Gatherer, promhttp.HandlerOpts{Timeout: readTimeout}))
	toLeader := func(w http.ResponseWriter, r *http.Request) {
		if g.awaitOpen(w, r) {
			g.passToLeader(w, r)
		}
	}
	g.local.HandleFunc("GET "+perObjectPath, toLeader)
	if cfg.Local != nil {
		g.local.HandleFunc("GET "+pprofPath, g.profile)
	}
	console.Register(g.local)
	g.local.HandleFunc("/", toLeader)
	g.http = newHTTP(http.HandlerFunc(g.route), cfg.Log)
	g.proxy, g.importProxy = g.newProxy(forwardTimeout), g.newProxy(importTimeout)
	return g
}

// newProxy returns a proxy that waits for the leader's response for up to timeout.
func (g *Gateway) newProxy(timeout time.Duration) *httputil.ReverseProxy {
	return &httputil.ReverseProxy{
		Rewrite: func(p *httputil.ProxyRequest) {
			p.Out.URL.Scheme, p.Out.URL.Host = "http", "leader"
			p.Out.Host = p.In.Host
		},
		Transport:      &http.Transport{DialContext: g.dial, DisableKeepAlives: true, ResponseHeaderTimeout: timeout, DisableCompression: true},
		ModifyResponse: noteForwardedLogin,
		ErrorHandler:   g.unreachable,
		ErrorLog:       errorLog(g.cfg.Log),
	}
}

// SetServer sets the local Server when this node becomes the leader. With nil, requests
// are forwarded.
func (g *Gateway) SetServer(s *Server) { g.server.Store(s) }

// Serve accepts connections from l. It returns nil after Shutdown, and the accept error
// otherwise.
func (g *Gateway) Serve(l net.Listener) error {
	if err := g.http.Serve(clientListener{l}); err != nil && !errors.Is(err, http.ErrServerClosed) {
		return fmt.Errorf("http listener %s: %w", l.Addr(), err)
	}
	return nil
}

// Shutdown stops accepting and waits up to 2 seconds for in-flight requests. If that time
// or ctx expires, it closes the remaining connections and returns an error.
func (g *Gateway) Shutdown(ctx context.Context) error { return shutdown(ctx, g.http) }

// route dispatches a request. API paths bypass ServeMux, which would redirect encoded
// slashes.
func (g *Gateway) route(w http.ResponseWriter, r *http.Request) {
	if isAPI(r) {
		if !g.awaitOpen(w, r) {
			return
		}
		w, r = g.withSession(w, r)
		if g.cfg.Sessions != nil && isSession(r) {
			g.writeError(w, r, g.serveSession(w, r))
			return
		}
		if g.cfg.Backups != nil && isBackup(r) {
			g.writeError(w, r, backup(g.cfg.Backups(), w, r))
			return
		}
		if g.cfg.Local != nil && g.server.Load() == nil && isCheck(r, "local-alarms") {
			g.writeError(w, r, g.localAlarms(w, r))
			return
		}
		if g.cfg.Local != nil && isCheck(r, "is-in-service", "ready-to-serve-clients") {
			g.writeError(w, r, g.inService(w, r))
			return
		}
		if g.cfg.Cluster != nil && isCluster(r) {
			if node := g.cfg.Cluster(); node != nil {
				g.clusterAPI(w, r, node)
				return
			}
		}
		g.passToLeader(w, r)
		return
	}
	g.local.ServeHTTP(w, r)
}

// openTimeout is how long a request waits for the node to open.
const openTimeout = 5 * time.Second

// awaitOpen waits until the node is open. On timeout it sends 503 and returns false.
func (g *Gateway) awaitOpen(w http.ResponseWriter, r *http.Request) bool {
	if g.cfg.Opened == nil {
		return true
	}
	timer := time.NewTimer(openTimeout)
	defer timer.Stop()
	select {
	case <-g.cfg.Opened:
		return true
	case <-timer.C:
	case <-r.Context().Done():
	}
	g.unreachable(w, r, g.cfg.Ready())
	return false
}

// passToLeader passes a request to the local Server, or forwards it to the leader.
func (g *Gateway) passToLeader(w http.ResponseWriter, r *http.Request) {
	proxy := g.proxy
	if path, ok := splitPath(r.URL); ok && path[0] == "definitions" && (r.Method == http.MethodPost || r.Method == http.MethodPut) {
		proxy = g.importProxy
		_ = http.NewResponseController(w).SetWriteDeadline(time.Now().Add(importTimeout)) // fails only on a closed connection
	}
	if s := g.server.Load(); s != nil {
		s.handler.ServeHTTP(w, r)
		return
	}
	if g.cfg.Forward == nil {
		g.unreachable(w, r, g.cfg.Ready())
		return
	}
	if c, ok := r.Context().Value(clientConnKey{}).(*clientConn); ok {
		c.forwarding.Store(true)
		defer c.forwarding.Store(false)
		if r.ContentLength == 0 { // already read, so net/http has cleared the deadline before
			_ = c.SetReadDeadline(time.Time{})
		}
	}
	body := &forwardedBody{ReadCloser: r.Body}
	r = r.WithContext(context.WithValue(r.Context(), bodyKey{}, body))
	r.Body = body
	proxy.ServeHTTP(w, r)
}

// bodyKey is the context key of a request's forwardedBody.
type bodyKey struct{}

// forwardedBody records a read error on the body of a forwarded request, so that the error
// is reported as the client's fault and not as an unreachable leader. It is safe for
// concurrent use, because the transport reads it concurrently with the handler.
type forwardedBody struct {
	io.ReadCloser
	failed atomic.Pointer[error]
}

func (b *forwardedBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	if err != nil && err != io.EOF && !errors.Is(err, http.ErrBodyReadAfterClose) {
		b.failed.Store(&err)
	}
	return n, err
}

func (g *Gateway) dial(ctx context.Context, _, _ string) (net.Conn, error) {
	c, ok := ctx.Value(clientConnKey{}).(*clientConn)
	if !ok {
		return nil, errors.New("no client connection in the request context")
	}
	return g.cfg.Forward(ctx, c.Conn)
}

// noteForwardedLogin marks the client connection as authenticated if the leader accepted
// its credentials. OPTIONS does not count, because it succeeds without checking them.
func noteForwardedLogin(r *http.Response) error {
	c, ok := r.Request.Context().Value(clientConnKey{}).(*clientConn)
	if ok && r.StatusCode < http.StatusMultipleChoices && r.Request.Method != http.MethodOptions && r.Request.Header.Get("Authorization") != "" {
		c.markAuthenticated()
	}
	return nil
}

func (g *Gateway) unreachable(w http.ResponseWriter, r *http.Request, err error) {
	if body, ok := r.Context().Value(bodyKey{}).(*forwardedBody); ok {
		if failed := body.failed.Load(); failed != nil {
			g.writeError(w, r, bodyError(*failed, largeBody))
			return
		}
	}
	reason := "no leader is available"
	if err != nil {
		reason += ": " + err.Error()
	}
	writeError(w, http.StatusServiceUnavailable, "unavailable", reason)
}

// ready is GET /health/ready. It returns 503 with the reason if the node cannot serve
// clients.
func (g *Gateway) ready(w http.ResponseWriter, _ *http.Request) {
	if err := g.cfg.Ready(); err != nil {
		writeJSON(w, http.StatusServiceUnavailable, health{Status: "failed", Reason: err.Error()})
		return
	}
	writeJSON(w, http.StatusOK, health{Status: "ok"})
}

// Local reports the state of the node that received a request, whether it is the leader or
// not.
type Local interface {
	Login(ctx context.Context, user, password string, remote net.Addr) (*kernel.User, error)
	// ID returns the node.id setting.
	ID() string
	// CurrentAlarms returns the node's alarms with current measurements.
	CurrentAlarms() *alarm.Snapshot
}

// isCheck reports whether r is one of the named health checks.
func isCheck(r *http.Request, names ...string) bool {
	path, ok := splitPath(r.URL)
	return ok && (r.Method == http.MethodGet || r.Method == http.MethodHead) &&
		len(path) == 3 && path[0] == "health" && path[1] == "checks" && slices.Contains(names, path[2])
}

// inService is GET /api/health/checks/is-in-service and ready-to-serve-clients. Both fail
// if the node that received the request is not ready or is drained, which corresponds to
// RabbitMQ's maintenance mode.
func (g *Gateway) inService(w http.ResponseWriter, r *http.Request) error {
	node := g.cfg.Local()
	if err := authorizeLocal(r, node, false); err != nil {
		return err
	}
	failed := ""
	if err := g.cfg.Ready(); err != nil {
		failed = err.Error()
	} else if g.cfg.Cluster != nil && g.cfg.Cluster() != nil && isDraining(g.cfg.Cluster().Status().Nodes, node.ID()) {
		failed = "this node is drained for maintenance"
	}
	checkResult(w, failed, nil)
	return nil
}

// localAlarms is GET /api/health/checks/local-alarms on a follower, whose measurements the
// leader does not have. The check also fails if there is no leader.
func (g *Gateway) localAlarms(w http.ResponseWriter, r *http.Request) error {
	node := g.cfg.Local()
	if err := authorizeLocal(r, node, false); err != nil {
		return err
	}
	if on := alarmsOf(nodeNamePrefix+node.ID(), node.CurrentAlarms()); len(on) > 0 {
		checkResult(w, localAlarms, map[string]any{"alarms": on})
		return nil
	}
	failed := ""
	if err := g.cfg.Ready(); err != nil {
		failed = err.Error()
	}
	checkResult(w, failed, nil)
	return nil
}
