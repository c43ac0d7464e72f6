package admin

import (
	"fmt"
	"net/http"
	"time"
)

const (
	// maxProfileSeconds keeps a request for diagnostics within writeTimeout.
	maxProfileSeconds = 30
	// diagnosticsMemory is reserved for the files of one node.
	diagnosticsMemory = 16 << 20
)

// listDiagnosedNodes is GET /api/diagnostics, which lists the IDs of the nodes.
func listDiagnosedNodes(c *call) error { return c.writeJSON(c.s.status.NodeNames()) }

// postDiagnostics is POST /api/diagnostics/{node}. It responds with the node's files for a debug
// bundle, by name and in base64.
func postDiagnostics(c *call) error {
	var body struct {
		Seconds int `json:"cpu_seconds"`
	}
	if err := c.read(&body); err != nil {
		return err
	}
	if body.Seconds < 0 || body.Seconds > maxProfileSeconds {
		return badRequest(fmt.Sprintf("cpu_seconds must be between 0 and %d", maxProfileSeconds))
	}
	if err := c.reserve(diagnosticsMemory); err != nil {
		return err
	}

	if err := c.removeDeadlines(); err != nil {
		return err
	}
	files, err := c.s.status.Diagnostics(c.r.Context(), c.pathNode(), time.Duration(body.Seconds)*time.Second)
	if err != nil {
		return err
	}
	if err := http.NewResponseController(c.w).SetWriteDeadline(time.Now().Add(writeTimeout)); err != nil {
		return err
	}
	return c.writeJSON(files)
}
