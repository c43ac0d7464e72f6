package admin

import (
	"net/http"
	"time"

	"github.com/trivium-mq/trivium/kernel"
)

// backupBody is the body of POST /api/backup.
type backupBody struct {
	Directory string `json:"directory"`
	Rate      int64  `json:"rate"` // bytes per second; 0 means unlimited
}

// backupInfo is the response of POST /api/backup.
type backupInfo struct {
	Directory string    `json:"directory"`
	Node      string    `json:"node"`
	Begun     time.Time `json:"started_at"`
	Seconds   float64   `json:"seconds"`
	Files     int       `json:"files"`
	Bytes     int64     `json:"bytes"`
	Linked    int64     `json:"linked_bytes"`
	Corrupt   []string  `json:"corrupt_segments"`
}

// backup is POST /api/backup, which backs up this node. It responds when the backup is complete.
// If the client disconnects, the backup is canceled.
func backup(c *call) error {
	w, r := c.w, c.r
	var request backupBody
	if err := c.read(&request); err != nil {
		return err
	}
	if request.Directory == "" {
		return badRequest(`expected a body of the form {"directory": "...", "rate": ...}`)
	}
	auditOf(r).add(fields{"directory": request.Directory})
	// A backup may take longer than the server's timeouts.
	conn := http.NewResponseController(w)
	if err := conn.SetReadDeadline(time.Time{}); err != nil {
		return err
	}
	if err := conn.SetWriteDeadline(time.Time{}); err != nil {
		return err
	}
	b, err := c.s.node.Backup(r.Context(), kernel.BackupRequest{Dir: request.Directory, Rate: request.Rate, Progress: progressReporter(w, r)})
	if err != nil {
		return err
	}
	writeJSON(w, http.StatusOK, backupInfo{Directory: b.Dir, Node: b.Node, Begun: b.Begun, Seconds: b.Took.Seconds(), Files: b.Files,
		Bytes: b.Bytes, Linked: b.Linked, Corrupt: append([]string{}, b.Corrupt...)})
	return nil
}
