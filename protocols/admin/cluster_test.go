package admin

import (
	"context"
	"errors"
	"strings"
	"testing"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/users"
	"github.com/trivium-mq/trivium/kernel/node/alarm"
	"github.com/trivium-mq/trivium/kernel/node/backup"
	"github.com/trivium-mq/trivium/kernel/rules/auth"
	"github.com/trivium-mq/trivium/protocols/admin/request"
)

// fakeCluster is a node and its cluster. It records the last operation.
type fakeCluster struct {
	lastOp string
	backup backup.Request
	alarms alarm.Snapshot
	nodes  []kernel.ClusterNode
	groups []kernel.ClusterGroup // if set, Status reports them and nodes
}

func (f *fakeCluster) CurrentAlarms() *alarm.Snapshot { return &f.alarms }
func (f *fakeCluster) Nodes() []kernel.ClusterNode    { return f.nodes }

// startWithoutQuorum serves the API of f, which also checks the logins.
func startWithoutQuorum(t *testing.T, f *fakeCluster) *testNode {
	return start(t, func(b *request.Backend) {
		b.Logins = f
		b.Node = f
		b.WriteBackup = f.Backup
		b.Cluster = f
		b.WaitReady = func(context.Context) error { return errors.New("no quorum") }
	})
}

func (f *fakeCluster) Login(_ context.Context, c auth.Credentials) (users.Account, error) {
	user := c.User
	if user == "later" {
		return users.Account{}, kernel.NewError(kernel.CodeUnavailable, "users may be missing here")
	}
	if c.Password != "secret" || c.Remote == nil {
		return users.Account{}, kernel.Errorf(kernel.CodeAccessRefused, "user", user, "wrong")
	}
	return users.Account{User: kernel.User{Name: user, Tags: []string{user}}}, nil
}

func (f *fakeCluster) Status() kernel.ClusterStatus {
	if f.groups != nil {
		return kernel.ClusterStatus{Nodes: f.nodes, Groups: f.groups}
	}
	return kernel.ClusterStatus{
		Cluster: "c",
		Node:    "2",
		Nodes: []kernel.ClusterNode{
			{
				Name:     "1",
				State:    kernel.NodeLeader,
				Replicas: []kernel.ClusterReplica{{Group: 1, Leads: true, Votes: true, FullyReplicated: true, Applied: 7}},
			},
		},
		Groups: []kernel.ClusterGroup{{Group: 1, Leader: "1", Voters: []string{"1"}}},
	}
}

func (f *fakeCluster) Remove(
	ctx context.Context,
	node string,
	force bool,
	_ func(*kernel.NodeRemoval),
) (*kernel.NodeRemoval, error) {
	if node == "4" {
		return &kernel.NodeRemoval{Groups: []uint32{2}, Blocked: "data group 2 has no leader"}, nil
	}
	return nil, f.StartRemoval(ctx, node, force)
}

func (f *fakeCluster) CancelRemoval(_ context.Context, node string) error {
	f.lastOp = "keep " + node
	return nil
}

func (f *fakeCluster) Undrain(_ context.Context, node string) error {
	f.lastOp = "drain " + node + " undo"
	return nil
}

func (f *fakeCluster) StartRemoval(_ context.Context, node string, force bool) error {
	if node == "9" {
		return kernel.Errorf(kernel.CodeNotFound, "node", node, "not a cluster member")
	}
	if !force {
		return kernel.Errorf(kernel.CodePrecondition, "node", node, "no majority")
	}
	f.lastOp = "remove " + node
	return nil
}

func (f *fakeCluster) Drain(_ context.Context, node string, force bool) error {
	f.lastOp = "drain " + node
	if force {
		f.lastOp += " force"
	}
	return nil
}

func (f *fakeCluster) Move(_ context.Context, group uint32, node string) error {
	f.lastOp = "move " + node
	return nil
}

func (f *fakeCluster) Checksums(context.Context) ([]kernel.ReplicaChecksum, error) {
	return []kernel.ReplicaChecksum{
		{Catalog: true, Index: 5, Records: 2},
		{Index: 7, Records: 1},
		{Tenant: "/", Topic: "q", Partition: 3, End: 9, Records: 10, Windows: 11},
	}, nil
}

func (f *fakeCluster) Rebalance(context.Context) error {
	f.lastOp = "rebalance"
	return nil
}

func (f *fakeCluster) Isolate(context.Context, kernel.TopicID) (uint32, error) { return 4, nil }

func (f *fakeCluster) WithdrawSplits(context.Context) error {
	f.lastOp = "withdraw"
	return nil
}

func (f *fakeCluster) PreviewRebalance(context.Context) ([]kernel.RebalanceStep, string, error) {
	return []kernel.RebalanceStep{{
		Kind:     kernel.RebalanceSplit,
		Group:    1,
		NewGroup: 4,
		Load:     kernel.Load{kernel.LoadQueues: 12},
	}}, "no room", nil
}

func (f *fakeCluster) PauseRebalance(_ context.Context, paused bool) error {
	f.lastOp = map[bool]string{true: "paused true", false: "paused false"}[paused]
	return nil
}

func (f *fakeCluster) Recover(_ context.Context, _ uint32, acceptLoss, _ bool) (kernel.GroupRecovery, error) {
	if !acceptLoss {
		return kernel.GroupRecovery{}, kernel.NewError(kernel.CodePrecondition, "messages would be lost")
	}
	f.lastOp = "recover"
	return kernel.GroupRecovery{Node: "3", Index: 7}, nil
}

func (f *fakeCluster) Settings() map[string]string {
	return map[string]string{"cluster.heartbeat": "1s"}
}

func (f *fakeCluster) Configure(_ context.Context, values map[string]string) error {
	f.lastOp = "configure " + values["cluster.data_groups"]
	return nil
}

// A node without a quorum still serves /api/cluster to authorized users.
func TestClusterResources(t *testing.T) {
	f := &fakeCluster{}
	node := startWithoutQuorum(t, f)
	for _, tt := range []struct {
		user, method, path, body string
		status                   int
		wantBody, lastOp         string
	}{
		{"administrator", "GET", "cluster", "", 200, `"state":"leader"`, ""},
		{"monitoring", "GET", "cluster", "", 200, `"leads":[1]`, ""},
		{"management", "GET", "cluster", "", 401, "not_authorised", ""},
		{"", "GET", "cluster", "", 401, "Not_Authorized", ""},
		{"later", "GET", "cluster", "", 503, "users may be missing here", ""},
		{"administrator", "GET", "cluster-name", "", 503, "the node is not ready: no quorum", ""},
		{"administrator", "GET", "cluster/none", "", 404, "Not Found", ""},
		{"administrator", "POST", "cluster", "", 405, "", ""},
		{"monitoring", "DELETE", "cluster/nodes/2?force=true", "", 401, "", ""},
		{"administrator", "DELETE", "cluster/nodes/2?force=true", "", 204, "", "remove 2"},
		{"administrator", "DELETE", "cluster/nodes/2?force=x", "", 400, "", ""},
		{"administrator", "DELETE", "cluster/nodes/2", "", 400, "no majority", ""},
		{"administrator", "DELETE", "cluster/nodes/9", "", 404, "not a cluster member", ""},
		{"administrator", "DELETE", "cluster/nodes/4", "", 202,
			`{"data_groups":[2],"lag":0,"missing_bytes":0,"blocked":"data group 2 has no leader"}`, ""},
		{"administrator", "PUT", "cluster/nodes/2/removal?force=true", "", 204, "", "remove 2"},
		{"administrator", "DELETE", "cluster/nodes/2/removal", "", 204, "", "keep 2"},
		{"monitoring", "DELETE", "cluster/nodes/2/removal", "", 401, "", ""},
		{"administrator", "PUT", "cluster/nodes/2/drain?force=true", "", 204, "", "drain 2 force"},
		{"administrator", "PUT", "cluster/nodes/2/drain", "", 204, "", "drain 2"},
		{"administrator", "DELETE", "cluster/nodes/2/drain", "", 204, "", "drain 2 undo"},
		{"administrator", "PUT", "cluster/data-groups/1/leader", `{"node":"2"}`, 204, "", "move 2"},
		{"administrator", "PUT", "cluster/data-groups/1/leader", `{}`, 400, "", ""},
		{"administrator", "PUT", "cluster/data-groups/x/leader", `{"node":"2"}`, 400, "", ""},
		{"administrator", "GET", "cluster/checksums", "", 200,
			`{"vhost":"/","topic":"q","partition":3,"index":0,"start":0,"end":9,"records":"000000000000000a","share_groups":"000000000000000b"}`, ""},
		{"administrator", "GET", "cluster/checksums", "", 200,
			`{"catalog":true,"vhost":"","topic":"","partition":0,"index":5,`, ""},
		{"monitoring", "GET", "cluster/checksums", "", 401, "", ""},
		{"monitoring", "POST", "cluster/data-groups/1/force-quorum", `{"accept_loss":true}`, 401, "", ""},
		{"administrator", "POST", "cluster/data-groups/1/force-quorum", `{}`, 400, "would be lost", ""},
		{"administrator", "POST", "cluster/data-groups/1/force-quorum", `{"accept_loss":true}`, 200, `"node":"3"`, "recover"},
		{"administrator", "GET", "cluster/settings", "", 200, `"cluster.heartbeat":"1s"`, ""},
		{"administrator", "GET", "cluster/rebalance/plan", "", 200,
			`{"held":"no room","steps":[{"kind":"split","data_group":1,"new_data_group":4,"load":{"queues":12,`, ""},
		{"monitoring", "DELETE", "cluster/splits", "", 401, "", ""},
		{"administrator", "DELETE", "cluster/splits", "", 204, "", "withdraw"},
		{"monitoring", "POST", "cluster/isolate", `{"vhost":"/","name":"q"}`, 401, "", ""},
		{"administrator", "POST", "cluster/isolate", `{"vhost":"/"}`, 400, "", ""},
		{"administrator", "POST", "cluster/isolate", `{"vhost":"/","name":"absent"}`, 404, "", ""},
		{"monitoring", "PUT", "cluster/rebalance/pause", "", 401, "", ""},
		{"administrator", "PUT", "cluster/rebalance/pause", "", 204, "", "paused true"},
		{"administrator", "DELETE", "cluster/rebalance/pause", "", 204, "", "paused false"},
		{"monitoring", "PUT", "cluster/settings", `{"cluster.data_groups":4}`, 401, "", ""},
		{"administrator", "PUT", "cluster/settings", `{"cluster.data_groups":4}`, 204, "", "configure 4"},
		{"administrator", "PUT", "cluster/settings", `{}`, 400, "", ""},
		{"monitoring", "GET", "cluster/version", "", 200, `"min_cluster_version":`, ""},
		{"monitoring", "POST", "cluster/finalize", "", 401, "", ""},
		{"administrator", "POST", "cluster/finalize", "", 200, `"cluster_version":`, ""},
		{"administrator", "POST", "cluster/rebalance", "", 200, `"leader":"1"`, "rebalance"},
		{"monitoring", "POST", "rebalance/queues", "", 401, "", ""},
		{"administrator", "POST", "rebalance/queues", "", 204, "", "rebalance"},
	} {
		f.lastOp = ""
		status, b := send(t, tt.method, node.url+"/api/"+tt.path, tt.user, "secret", tt.body)
		if status != tt.status || !strings.Contains(b, tt.wantBody) || f.lastOp != tt.lastOp {
			t.Errorf("%s %s as %q: got %d %s and operation %q, want %d with %q and operation %q",
				tt.method, tt.path, tt.user, status, b, f.lastOp, tt.status, tt.wantBody, tt.lastOp)
		}
	}
}
