package definitions

import (
	"os"
	"strings"
	"testing"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
)

func TestEveryNodeReportsARefusedDefinitionsFile(t *testing.T) {
	slow.Skip(t)
	t.Parallel()

	path := writeFile(t, shop)
	c := harness.StartCluster(t, harness.ClusterConfig{Nodes: 3, Guest: true, Args: []string{"--definitions-file", path}})
	restartWith := func(text string) {
		harness.Must(t, os.WriteFile(path, []byte(text), 0o600))
		_, err := c.Nodes[2].Stop()
		harness.Must(t, err)
		harness.Must(t, c.Nodes[2].Start())
	}

	restartWith("queues: [{name: q, vhost: missing}]")
	awaitProblem(t, c.Nodes[0].API(), "no vhost 'missing'")

	restartWith(shop)
	awaitProblem(t, c.Nodes[0].API(), "")
}

func TestNodeWithAnOldFileUndoesNothing(t *testing.T) {
	slow.Skip(t)
	t.Parallel()

	const first = `
users: [{name: app, password: first, tags: [management]}]
vhosts: [{name: shop, description: old}]`
	second := strings.Replace(first, "first", "second", 1)
	path := writeFile(t, first)
	c := harness.StartCluster(t, harness.ClusterConfig{Nodes: 3, Guest: true, Args: []string{"--definitions-file", path}})
	api := c.Nodes[0].API()
	restartWith := func(node int, text, wantPassword string) {
		t.Helper()
		harness.Must(t, os.WriteFile(path, []byte(text), 0o600))
		_, err := c.Nodes[node].Stop()
		harness.Must(t, err)
		harness.Must(t, c.Nodes[node].Start())
		harness.Must(t, c.WaitHealthy(harness.Timeout))
		c.Nodes[node].API().As("app", wantPassword).Expect(t, 200, "GET", "whoami", nil)
	}

	restartWith(1, second, "second")
	restartWith(2, first, "second")
	awaitProblem(t, api, "differs from the file that the cluster has imported last")

	// Of a stale file, only the edit is imported.
	restartWith(2, strings.Replace(first, "old", "new", 1), "second")
	if got := api.Must(t, "GET", "vhosts/shop", nil); !strings.Contains(got, `"description":"new"`) {
		t.Errorf("got the tenant %s, want its new description", got)
	}

	restartWith(2, second, "second")
	awaitProblem(t, api, "")
	restartWith(1, first, "first") // a rollback
}
