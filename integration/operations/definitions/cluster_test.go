package definitions

import (
	"os"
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
