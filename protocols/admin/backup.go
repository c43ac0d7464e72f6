package admin

import (
	"fmt"
	"net/http"
	"time"

	"github.com/trivium-mq/trivium/kernel/node/backup"
	"github.com/trivium-mq/trivium/kernel/node/backup/backuppb"
)

// backupResources also work without a quorum, as far as they need no leader.
var backupResources = []resource{
	{"backup", roleNodeAdministrator, methods{onPost: postBackup}},
	{"backup/archive", roleNodeAdministrator, methods{onPost: postBackupArchive}},
	{"backup/status", roleNodeMonitoring, methods{onGet: getBackupStatus}},
	{"backups", roleNodeAdministrator, methods{onGet: listBackups}},
	{"backups/{id}/verify", roleNodeAdministrator, methods{onPost: verifyBackup}},
}

// backupBody is the body of POST /api/backup.
type backupBody struct {
	Directory string `json:"directory"`
	Bucket    bool   `json:"bucket"`
	Full      bool   `json:"full"`
	Rate      int64  `json:"rate"` // bytes per second; 0 means unlimited
}

// backupInfo describes a backup.
type backupInfo struct {
	ID      string    `json:"id,omitempty"`
	Cluster string    `json:"cluster"`
	Node    string    `json:"node"`
	Begun   time.Time `json:"started_at,omitzero"`
	Seconds float64   `json:"seconds"`
	Files   int       `json:"files"`
	Bytes   int64     `json:"bytes"`
	Corrupt []string  `json:"corrupt_segments"`
	Error   string    `json:"error,omitempty"` // it is incomplete, or its manifest is invalid
}

func describeBackup(s backup.Summary) backupInfo {
	info := backupInfo{
		ID: s.ID, Cluster: s.Cluster, Node: s.Node, Begun: s.Begun.Truncate(time.Second), Seconds: s.Took.Seconds(), Files: s.Files, Bytes: s.Bytes,
		Corrupt: append([]string{}, s.Corrupt...),
	}
	if err := s.Incomplete(); err != nil {
		info.Error = err.Error()
	}
	return info
}

// removeDeadlines lets a request take longer than the server's timeouts.
func (c *call) removeDeadlines() error {
	conn := http.NewResponseController(c.w)
	if err := conn.SetReadDeadline(time.Time{}); err != nil {
		return err
	}
	return conn.SetWriteDeadline(time.Time{})
}

// postBackup is POST /api/backup, which writes a backup to a directory or the bucket. It responds
// when the backup is complete. If the client disconnects, the backup is canceled.
func postBackup(c *call) error {
	var body backupBody
	if err := c.read(&body); err != nil {
		return err
	}
	if (body.Directory != "") == body.Bucket {
		return badRequest(`expected a body of the form {"directory": "..."} or {"bucket": true}`)
	}

	auditOf(c.r).add(fields{"directory": body.Directory, "bucket": body.Bucket})
	if err := c.removeDeadlines(); err != nil {
		return err
	}

	r, err := c.s.writeBackup(c.r.Context(), backup.Request{
		Dir: body.Directory, Bucket: body.Bucket, Full: body.Full, Rate: body.Rate, Progress: progressReporter(c.w, c.r),
	})
	if err != nil {
		return err
	}

	writeJSON(c.w, http.StatusOK, struct {
		backupInfo
		Directory string `json:"directory,omitempty"`
		Linked    int64  `json:"linked_bytes"`
		Stored    int64  `json:"stored_bytes"`
	}{describeBackup(r.Summary), body.Directory, r.Linked, r.Stored})
	return nil
}

// archiveResponse sends a backup archive. A client that stops reading fails the backup.
type archiveResponse struct {
	w       http.ResponseWriter
	total   int64 // bytes of the files
	started bool
}

func (a *archiveResponse) Write(p []byte) (int, error) {
	if !a.started {
		a.started = true
		a.w.Header().Set("Content-Type", "application/x-tar")
		a.w.Header().Set("Cache-Control", "no-store")
		a.w.Header().Set(ProgressHeader, fmt.Sprintf("0/%d", a.total))
	}
	if err := http.NewResponseController(a.w).SetWriteDeadline(time.Now().Add(writeTimeout)); err != nil {
		return 0, err
	}
	return a.w.Write(p)
}

// postBackupArchive is POST /api/backup/archive, which responds with a backup as a tar archive.
func postBackupArchive(c *call) error {
	var body struct {
		Rate int64 `json:"rate"`
	}
	if err := c.read(&body); err != nil {
		return err
	}
	if err := c.removeDeadlines(); err != nil {
		return err
	}

	out := &archiveResponse{w: c.w}
	_, err := c.s.writeBackup(c.r.Context(), backup.Request{Archive: out, Rate: body.Rate, Progress: func(_, total int64) { out.total = total }})
	if err == nil || !out.started {
		return err
	}

	// The status has been sent. Without the last chunk, every HTTP client sees that the body is incomplete.
	auditOf(c.r).add(fields{"error": err.Error()})
	conn := http.NewResponseController(c.w)
	_ = conn.Flush()                           // sends the reason, if the client is still there
	_ = conn.SetWriteDeadline(time.Unix(1, 0)) // fails only if the connection is closed already
	return nil
}

// backupRunInfo describes an attempt to write a backup to the bucket.
type backupRunInfo struct {
	Node   string    `json:"node"`
	Begun  time.Time `json:"started_at"`
	Ended  time.Time `json:"ended_at,omitzero"`
	ID     string    `json:"id,omitempty"`
	Bytes  int64     `json:"bytes,omitempty"`
	Stored int64     `json:"stored_bytes,omitempty"`
	Error  string    `json:"error,omitempty"`
}

func describeBackupRun(r *backuppb.Run) *backupRunInfo {
	if r == nil {
		return nil
	}
	info := &backupRunInfo{Node: r.Node, Begun: time.UnixMilli(r.Begun).UTC(), ID: r.Id, Bytes: r.Bytes, Stored: r.Stored, Error: string(r.Error)}
	if r.Ended != 0 {
		info.Ended = time.UnixMilli(r.Ended).UTC()
	}
	return info
}

// getBackupStatus is GET /api/backup/status.
func getBackupStatus(c *call) error {
	s := c.s.broker.Backups.Status()
	return c.writeJSON(struct {
		Bucket   bool           `json:"bucket"`
		Interval float64        `json:"interval_seconds"`
		Keep     int            `json:"keep"`
		Next     time.Time      `json:"next_at,omitzero"`
		Running  *backupRunInfo `json:"running"`
		Success  *backupRunInfo `json:"last_success"`
		Failure  *backupRunInfo `json:"last_failure"`
		Failures uint64         `json:"failures"`
	}{
		s.Enabled, s.Schedule.Interval.Seconds(), s.Schedule.Keep, s.Next.UTC(),
		describeBackupRun(s.Running), describeBackupRun(s.Success), describeBackupRun(s.Failure), s.Failures,
	})
}

// listBackups is GET /api/backups.
func listBackups(c *call) error {
	list, err := c.s.broker.Backups.List(c.r.Context())
	if err != nil {
		return err
	}
	rows := make([]backupInfo, len(list))
	for i, b := range list {
		rows[i] = describeBackup(b.Summary)
		if b.Err != nil {
			rows[i].Error = b.Err.Error()
		}
	}
	return c.writeJSON(rows)
}

// verifyBackup is POST /api/backups/{id}/verify.
func verifyBackup(c *call) error {
	if err := c.removeDeadlines(); err != nil {
		return err
	}
	summary, damaged, err := c.s.broker.Backups.Verify(c.r.Context(), c.args[0], progressReporter(c.w, c.r))
	if err != nil {
		return err
	}
	writeJSON(c.w, http.StatusOK, struct {
		backupInfo
		Damaged []string `json:"damaged_files"`
	}{describeBackup(summary), append([]string{}, damaged...)})
	return nil
}
