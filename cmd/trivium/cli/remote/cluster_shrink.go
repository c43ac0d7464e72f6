package remote

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"slices"
	"strconv"
	"time"

	"github.com/prometheus/common/expfmt"
	"github.com/prometheus/common/model"
	"github.com/spf13/cobra"

	"github.com/trivium-mq/trivium/cmd/trivium/apiclient"
	"github.com/trivium-mq/trivium/cmd/trivium/cli/command"
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

const (
	// shrinkPatience is how long a failed removal is retried. Failures are expected for a while: replicas may still be
	// catching up after the previous removal, and the request may reach the node that has just left.
	shrinkPatience = 30 * time.Second
	shrinkPause    = time.Second
)

func clusterShrink(a *command.App) *cobra.Command {
	var ifReachable bool
	cmd := a.Verb("shrink SIZE", "Permanently remove all nodes whose ID is above SIZE", 1, 1,
		func(c *command.Client, args []string) error {
			start := time.Now()
			size, err := strconv.Atoi(args[0])
			if err != nil || size < 1 {
				return command.Usagef("SIZE must be a number above 0, not %q", args[0])
			}

			if ifReachable {
				var info clusterInfo
				switch err := c.Do(command.ClusterStatusCall, &info); {
				case refusesLogin(err) && !hasAtMost(c, size):
					return err
				case err != nil:
					return report(a, start, map[string]any{"removed": []string{}},
						"no node removed, because the status is not available: %v", err)
				case len(info.surplus(size)) == 0: // having nothing to remove is a success even without a quorum
					if err := recordSize(c, size); err != nil {
						command.PrintWarning("failed to record the intended size, so `trivium status` may warn of too few nodes: " +
							err.Error())
					}
					return report(a, start, map[string]any{"removed": []string{}}, "the cluster has no node above %d", size)
				}
			}

			removed, err := shrink(c, size)
			if err != nil {
				return err
			}
			return report(a, start, map[string]any{"removed": removed}, "the cluster has no node above %d", size)
		})

	cmd.Long = "Remove all nodes whose ID is above SIZE, as `trivium cluster remove` does. All are marked as leaving\n" +
		"first, so that no replica moves to one of them. The Helm chart runs this before it deletes pods.\n" +
		"SIZE is recorded as the intended size, so that `trivium status` does not miss the removed nodes."
	cmd.Flags().BoolVar(&ifReachable, "if-reachable", false,
		"succeed if the cluster's status cannot be read, unless a cluster of more than SIZE nodes refuses the login")
	return cmd
}

// refusesLogin reports whether a node has refused the credentials or their rights.
func refusesLogin(err error) bool {
	refusal, ok := errors.AsType[*apiclient.Error](err)
	return ok && slices.Contains([]int{http.StatusUnauthorized, http.StatusForbidden, http.StatusTooManyRequests}, refusal.Status)
}

// hasAtMost reports whether the metrics, which need no login, show that the cluster has at most size nodes.
func hasAtMost(c *command.Client, size int) bool {
	req, err := http.NewRequestWithContext(c.Ctx, http.MethodGet, c.Base+api.GetMetrics.Call(command.NoParameters).URL(), nil)
	if err != nil {
		return false
	}

	resp, err := c.HTTP.Do(req)
	if err != nil {
		return false
	}
	defer resp.Body.Close()

	parser := expfmt.NewTextParser(model.UTF8Validation)
	families, err := parser.TextToMetricFamilies(io.LimitReader(resp.Body, apiclient.MaxResponse))
	members := 0
	for _, m := range families["trivium_cluster_members"].GetMetric() {
		members += int(m.GetGauge().GetValue())
	}
	return err == nil && members > 0 && members <= size
}

// shrink removes the nodes above size, records that size as intended, and returns the names of the removed nodes.
func shrink(c *command.Client, size int) ([]string, error) {
	removed := []string{}
	var leaving []api.ClusterNode
	for failing := (time.Time{}); ; {
		surplus, err := surplusNodes(c, size)
		if err == nil {
			for _, n := range leaving {
				if !slices.ContainsFunc(surplus, func(left api.ClusterNode) bool { return left.Name == n.Name }) {
					fmt.Fprintf(os.Stderr, "node %s removed\n", command.Cell(n.Name))
					removed = append(removed, n.Name)
				}
			}
			leaving = surplus
			if len(surplus) > 0 {
				markLeaving(c, surplus)
				err = removeAndWait(c, surplus[0].Name, false)
			} else if err = recordSize(c, size); err == nil {
				return removed, nil
			}
		}

		switch {
		case err == nil:
			failing = time.Time{}
			continue
		case refusesLogin(err):
			return removed, err
		case failing.IsZero():
			failing = time.Now()
		}
		if time.Since(failing) > shrinkPatience || !wakeup.Sleep(c.Ctx, shrinkPause) {
			return removed, err
		}
		c.HTTP.CloseIdleConnections() // a new connection to the same host name may reach another node
	}
}

// setSize runs `cluster set size`.
func setSize(a *command.App, c *command.Client, value string) error {
	start := time.Now()
	size, err := strconv.Atoi(value)
	if err != nil || size < 1 {
		return command.Usagef("the size must be a number above 0, not %q", value)
	}

	if err := recordSize(c, size); err != nil {
		return err
	}
	return report(a, start, map[string]any{"size": size}, "the intended size of the cluster is %d", size)
}

func recordSize(c *command.Client, size int) error {
	return c.Change(api.PutIntendedSize.Call(api.PutIntendedSizeRequest{Body: api.IntendedSize{Size: size}}))
}

// markLeaving starts the removal of all the nodes, so that no replica moves to one of them. It ignores errors: a
// removal may be refused while an unreachable node is still a voter. A later round of shrink then marks the node, or
// reports the reason when that node is the next to be removed.
func markLeaving(c *command.Client, nodes []api.ClusterNode) {
	for _, n := range nodes {
		if n.Removal == nil {
			_ = c.Change(api.StartRemoval.Call(api.ChangeNodeRequest{NodePath: api.NodePath{Node: n.Name}}))
		}
	}
}

// surplusNodes returns the nodes above size, or an error if they cannot be removed.
func surplusNodes(c *command.Client, size int) ([]api.ClusterNode, error) {
	var info clusterInfo
	if err := c.Do(command.ClusterStatusCall, &info); err != nil {
		return nil, err
	}
	if !slices.ContainsFunc(info.Groups, func(g api.ClusterGroup) bool { return g.Group == 0 && g.Leader != "" }) {
		return nil, errors.New("the catalog has no leader, so nodes cannot be removed; see `trivium cluster status`")
	}

	surplus := info.surplus(size)
	if len(surplus) > 0 && len(surplus) == len(info.Nodes) {
		return nil, command.Usagef("no node would remain: all have an ID above %d", size)
	}
	return surplus, nil
}

// surplus returns the nodes whose ID is above size, in the order of their removal: first the nodes that are already
// being removed, then the nodes that are down, then the rest. Within each class the highest ID comes first.
func (info *clusterInfo) surplus(size int) []api.ClusterNode {
	id := func(n api.ClusterNode) int {
		id, _ := strconv.Atoi(n.Name) // node.id is a number
		return id
	}
	rank := func(n api.ClusterNode) int {
		switch {
		case n.Removal != nil:
			return 0
		case n.State == kernel.NodeUnreachable || n.State == kernel.NodeRefused:
			return 1
		}
		return 2
	}

	nodes := slices.DeleteFunc(slices.Clone(info.Nodes), func(n api.ClusterNode) bool { return id(n) <= size })
	slices.SortFunc(nodes, func(a, b api.ClusterNode) int { return cmp.Or(rank(a)-rank(b), id(b)-id(a)) })
	return nodes
}
