package admin

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strconv"

	"github.com/trivium-mq/trivium/kernel"
)

// Cluster is the backend of /api/cluster. Every node provides it, so that operators can
// inspect a cluster that has no leader.
type Cluster interface {
	Login(ctx context.Context, user, password string, remote net.Addr) (*kernel.User, error)
	Status() kernel.ClusterStatus
	// Checksums returns the checksums of all local replicas.
	Checksums(ctx context.Context) ([]kernel.ReplicaChecksum, error)
	// Remove permanently removes a node. Package cluster documents force.
	Remove(ctx context.Context, node string, force bool) error
	// Drain moves all leadership away from a node. With undo, the node may lead again.
	Drain(ctx context.Context, node string, undo bool) error
	// Move transfers the leadership of a Raft group to a node.
	Move(ctx context.Context, group uint32, node string) error
	// Rebalance moves leadership to the preferred node and returns the leader's ID.
	Rebalance(ctx context.Context) (string, error)
}

// clusterCall holds the state of one request below /api/cluster.
type clusterCall struct {
	cluster Cluster
	w       http.ResponseWriter
	r       *http.Request
	args    []string
}

// clusterRoute is a route below /api/cluster.
type clusterRoute struct {
	method, path string
	adminOnly    bool // requires the administrator tag
	do           func(*clusterCall) error
}

var clusterRoutes = []clusterRoute{
	{onGet, "cluster", false, clusterStatus},
	{onGet, "cluster/checksums", true, clusterChecksums},
	{onDelete, "cluster/nodes/{node}", true, clusterRemove},
	{onPut, "cluster/nodes/{node}/drain", true, clusterDrain(false)},
	{onDelete, "cluster/nodes/{node}/drain", true, clusterDrain(true)},
	{onPut, "cluster/groups/{group}/leader", true, clusterMove},
	{onPost, "cluster/rebalance", true, clusterRebalance},
}

var clusterTable = func() (t routeTable) {
	for _, r := range clusterRoutes {
		t = append(t, newTable([]resource{{path: r.path, methods: methods{r.method: nil}}})...)
	}
	return t
}()

// isCluster reports whether r is a request below /api/cluster.
func isCluster(r *http.Request) bool {
	path, ok := splitPath(r.URL)
	return ok && path[0] == "cluster"
}

// clusterAPI handles requests below /api/cluster.
func (g *Gateway) clusterAPI(w http.ResponseWriter, r *http.Request, node Cluster) {
	g.writeError(w, r, serveCluster(&clusterCall{cluster: node, w: w, r: r}))
}

// writeError sends err as the response to a request that the gateway handles itself. It
// does nothing if err is nil.
func (g *Gateway) writeError(w http.ResponseWriter, r *http.Request, err error) {
	if err == nil {
		return
	}
	if apiErr, ok := errors.AsType[*apiError](err); ok {
		writeError(w, apiErr.status, apiErr.kind, apiErr.reason)
		return
	}
	apiErr := kernelErrors[kernel.CodeOf(err)]
	if kernel.CodeOf(err) == kernel.CodeInternal {
		g.cfg.Log.Error().Err(err).Str("method", r.Method).Str("path", r.URL.Path).Msg("HTTP request failed with an internal error")
		writeError(w, apiErr.status, apiErr.kind, "internal error; see the node's log")
		return
	}
	writeError(w, apiErr.status, apiErr.kind, err.Error())
}

func serveCluster(c *clusterCall) error {
	path, _ := splitPath(c.r.URL)
	var found *clusterRoute
	known := false
	for i := range clusterRoutes {
		e, args := clusterTable[i : i+1].find(path)
		if e == nil {
			continue
		}
		if known = true; clusterRoutes[i].method == c.r.Method {
			found, c.args = &clusterRoutes[i], args
		}
	}
	switch {
	case !known:
		return errNotFound
	case found == nil:
		return &apiError{http.StatusMethodNotAllowed, "method_not_allowed", "method " + c.r.Method + " is not allowed"}
	}
	if err := c.login(found.adminOnly); err != nil {
		return err
	}
	return found.do(c)
}

// login authenticates the request and checks the user's role.
func (c *clusterCall) login(adminOnly bool) error { return authorizeLocal(c.r, c.cluster, adminOnly) }

// authorizeLocal authenticates a request that the gateway handles itself. It admits
// administrators and, unless adminOnly is set, users with the monitoring tag.
func authorizeLocal(r *http.Request, auth authenticator, adminOnly bool) error {
	u, err := authenticate(r, auth)
	if err != nil {
		return err
	}
	switch {
	case u.HasTag(kernel.TagAdministrator):
	case adminOnly:
		return unauthorised("this action requires the administrator tag")
	case !u.HasTag(kernel.TagMonitoring):
		return unauthorised("this action requires the monitoring or administrator tag")
	}
	return nil
}

// noContent sends a 204 response.
func (c *clusterCall) noContent() error {
	setJSONHeaders(c.w)
	c.w.WriteHeader(http.StatusNoContent)
	return nil
}

func clusterRemove(c *clusterCall) error {
	force := c.r.URL.Query().Get("force")
	if force != "" && force != "true" && force != "false" {
		return badRequest("force must be true or false")
	}
	auditOf(c.r).add(fields{"force": force == "true"})
	if err := c.cluster.Remove(c.r.Context(), c.args[0], force == "true"); err != nil {
		return err
	}
	return c.noContent()
}

func clusterDrain(undo bool) func(*clusterCall) error {
	return func(c *clusterCall) error {
		if err := c.cluster.Drain(c.r.Context(), c.args[0], undo); err != nil {
			return err
		}
		return c.noContent()
	}
}

func clusterMove(c *clusterCall) error {
	group, err := strconv.ParseUint(c.args[0], 10, 32)
	if err != nil {
		return badRequest("group must be a number")
	}
	var body struct {
		Node string `json:"node"`
	}
	raw, err := io.ReadAll(http.MaxBytesReader(c.w, c.r.Body, smallBody))
	if err != nil {
		return bodyError(err, smallBody)
	}
	if err := json.Unmarshal(raw, &body); err != nil || body.Node == "" {
		return badRequest(`expected a body of the form {"node": "..."}`)
	}
	auditOf(c.r).add(fields{"to": body.Node})
	if err := c.cluster.Move(c.r.Context(), uint32(group), body.Node); err != nil {
		return err
	}
	return c.noContent()
}

func clusterRebalance(c *clusterCall) error {
	leader, err := c.cluster.Rebalance(c.r.Context())
	if err != nil {
		return err
	}
	writeJSON(c.w, http.StatusOK, map[string]string{"leader": leader})
	return nil
}

// clusterInfo is the response of GET /api/cluster.
type clusterInfo struct {
	Cluster string             `json:"cluster"`
	Node    string             `json:"node"`
	Refused string             `json:"refused,omitempty"`
	Nodes   []clusterNodeInfo  `json:"nodes"`
	Groups  []clusterGroupInfo `json:"groups"`
}

type clusterNodeInfo struct {
	Name      string               `json:"name"`
	State     kernel.NodeState     `json:"state"`
	Address   string               `json:"address"`
	Draining  bool                 `json:"draining"`
	Low       bool                 `json:"disk_low"`
	Slow      bool                 `json:"disk_slow"`
	Version   string               `json:"version"`
	Listeners map[string]string    `json:"listeners"`
	Leads     []uint32             `json:"leads"`
	Replicas  []clusterReplicaInfo `json:"replicas"`
}

type clusterReplicaInfo struct {
	Group           uint32 `json:"group"`
	Leads           bool   `json:"leader"`
	Votes           bool   `json:"voter"`
	FullyReplicated bool   `json:"fully_replicated"`
	Applied         uint64 `json:"applied"`
}

type clusterGroupInfo struct {
	Group    uint32   `json:"group"`
	Leader   string   `json:"leader"`
	Term     uint64   `json:"term"`
	Commit   uint64   `json:"commit"`
	Voters   []string `json:"voters"`
	Learners []string `json:"learners"`
}

func clusterStatus(c *clusterCall) error {
	s := c.cluster.Status()
	out := clusterInfo{Cluster: s.Cluster, Node: s.Node, Refused: s.Refused, Nodes: []clusterNodeInfo{}, Groups: []clusterGroupInfo{}}
	for _, n := range s.Nodes {
		info := clusterNodeInfo{Name: n.Name, State: n.State, Address: n.Address, Draining: n.Draining, Low: n.Low, Slow: n.Slow, Version: n.Version,
			Listeners: n.Listeners, Leads: []uint32{}, Replicas: []clusterReplicaInfo{}}
		for _, r := range n.Replicas {
			info.Replicas = append(info.Replicas, clusterReplicaInfo(r))
			if r.Leads {
				info.Leads = append(info.Leads, r.Group)
			}
		}
		out.Nodes = append(out.Nodes, info)
	}
	for _, g := range s.Groups {
		out.Groups = append(out.Groups, clusterGroupInfo{Group: g.Group, Leader: g.Leader, Term: g.Term, Commit: g.Commit,
			Voters: append([]string{}, g.Voters...), Learners: append([]string{}, g.Learners...)})
	}
	writeJSON(c.w, http.StatusOK, out)
	return nil
}

// checksumInfo holds the checksums of a partition, in hexadecimal. An empty topic stands
// for the placement group's tables and KV state, or for the catalog.
type checksumInfo struct {
	Catalog   bool   `json:"catalog,omitempty"`
	Vhost     string `json:"vhost"`
	Topic     string `json:"topic"`
	Partition uint64 `json:"partition"`
	Index     uint64 `json:"index"`
	Start     int64  `json:"start"`
	End       int64  `json:"end"`
	Records   string `json:"records"`
	Windows   string `json:"share_groups"`
}

// clusterChecksums is GET /api/cluster/checksums. It reads all local replicas in full, so
// only administrators may call it.
func clusterChecksums(c *clusterCall) error {
	sums, err := c.cluster.Checksums(c.r.Context())
	if err != nil {
		return err
	}
	out := []checksumInfo{}
	for _, s := range sums {
		out = append(out, checksumInfo{
			Catalog: s.Catalog, Vhost: s.Tenant, Topic: s.Topic, Partition: s.Partition, Index: s.Index, Start: s.Start, End: s.End,
			Records: fmt.Sprintf("%016x", s.Records), Windows: fmt.Sprintf("%016x", s.Windows),
		})
	}
	writeJSON(c.w, http.StatusOK, map[string]any{"checksums": out})
	return nil
}
