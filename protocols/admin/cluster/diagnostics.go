package cluster

import (
	"fmt"
	"time"

	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/request"
	"github.com/trivium-mq/trivium/protocols/admin/rest"
)

const (
	// maxProfileSeconds keeps a request for diagnostics within rest.WriteTimeout.
	maxProfileSeconds = 30
	// diagnosticsMemory is reserved for the files of one node.
	diagnosticsMemory = 16 << 20
)

// listDiagnosedNodes lists the IDs of the nodes.
func listDiagnosedNodes(c *request.Caller, _ *api.NoParameters) ([]string, error) {
	return c.Status.NodeNames(), nil
}

// postDiagnostics responds with the node's files for a debug
// bundle, by name and in base64.
func postDiagnostics(c *request.Caller, req *api.DiagnoseRequest) (map[string][]byte, error) {
	if req.Body.Seconds < 0 || req.Body.Seconds > maxProfileSeconds {
		return nil, rest.BadRequest(fmt.Sprintf("cpu_seconds must be between 0 and %d", maxProfileSeconds))
	}
	if err := c.Reserve(diagnosticsMemory); err != nil {
		return nil, err
	}

	if err := c.RemoveDeadlines(); err != nil {
		return nil, err
	}
	return c.Status.Diagnostics(c.Ctx, nodeID(req.Node), time.Duration(req.Body.Seconds)*time.Second)
}
