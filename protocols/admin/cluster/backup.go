package cluster

import (
	"fmt"
	"net/http"
	"time"

	"github.com/trivium-mq/trivium/kernel/node/backup"
	"github.com/trivium-mq/trivium/kernel/node/backup/backuppb"
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/request"
	"github.com/trivium-mq/trivium/protocols/admin/rest"
)

func describeBackup(s backup.Summary) api.Backup {
	info := api.Backup{
		ID:      s.ID,
		Cluster: s.Cluster,
		Node:    s.Node,
		Begun:   s.Begun.Truncate(time.Second),
		Seconds: s.Took.Seconds(),
		Files:   s.Files,
		Bytes:   s.Bytes,
		Corrupt: append([]string{}, s.Corrupt...),
	}
	if err := s.Incomplete(); err != nil {
		info.Error = err.Error()
	}
	return info
}

// postBackup writes a backup to a directory or the bucket. It responds
// when the backup is complete. If the client disconnects, the backup is canceled.
func postBackup(c *request.Caller, req *api.BackupRequest) (*api.WrittenBackup, error) {
	if (req.Body.Directory != "") == req.Body.Bucket {
		return nil, rest.BadRequest(`expected a body of the form {"directory": "..."} or {"bucket": true}`)
	}

	c.Audit(request.Fields{"directory": req.Body.Directory, "bucket": req.Body.Bucket})
	if err := c.RemoveDeadlines(); err != nil {
		return nil, err
	}

	r, err := c.WriteBackup(c.Ctx, backup.Request{
		Dir:      req.Body.Directory,
		Bucket:   req.Body.Bucket,
		Full:     req.Body.Full,
		Rate:     req.Body.Rate,
		Progress: c.ProgressReporter(),
	})
	if err != nil {
		return nil, err
	}

	return &api.WrittenBackup{
		Backup:    describeBackup(r.Summary),
		Directory: req.Body.Directory,
		Linked:    r.Linked,
		Stored:    r.Stored,
	}, nil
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
		a.w.Header().Set(api.ProgressHeader, fmt.Sprintf("0/%d", a.total))
	}
	if err := http.NewResponseController(a.w).SetWriteDeadline(time.Now().Add(rest.WriteTimeout)); err != nil {
		return 0, err
	}
	return a.w.Write(p)
}

// postBackupArchive responds with a backup as a tar archive.
func postBackupArchive(c *request.HTTPCaller, req *api.DownloadBackupRequest) error {
	if err := c.RemoveDeadlines(); err != nil {
		return err
	}

	out := &archiveResponse{w: c.Writer}
	_, err := c.WriteBackup(c.Ctx, backup.Request{
		Archive:  out,
		Rate:     req.Body.Rate,
		Progress: func(_, total int64) { out.total = total },
	})
	if err == nil || !out.started {
		return err
	}

	// The status has been sent already, so the failure is signalled by breaking off the response. Without the final
	// chunk of the chunked encoding, every HTTP client sees that the body is incomplete.
	c.Audit(request.Fields{"error": err.Error()})
	conn := http.NewResponseController(c.Writer)
	_ = conn.Flush()                           // sends the reason, if the client is still there
	_ = conn.SetWriteDeadline(time.Unix(1, 0)) // fails only if the connection is closed already
	return nil
}

func describeBackupRun(r *backuppb.Run) *api.BackupRun {
	if r == nil {
		return nil
	}
	info := &api.BackupRun{
		Node:   r.Node,
		Begun:  time.UnixMilli(r.Begun).UTC(),
		ID:     r.Id,
		Bytes:  r.Bytes,
		Stored: r.Stored,
		Error:  string(r.Error),
	}
	if r.Ended != 0 {
		info.Ended = time.UnixMilli(r.Ended).UTC()
	}
	return info
}

func getBackupStatus(c *request.Caller, _ *api.NoParameters) (*api.BackupStatus, error) {
	s := c.Broker.Backups.Status()
	return &api.BackupStatus{
		Bucket:   s.Enabled,
		Interval: s.Schedule.Interval.Seconds(),
		Keep:     s.Schedule.Keep,
		Next:     s.Next.UTC(),
		Running:  describeBackupRun(s.Running),
		Success:  describeBackupRun(s.Success),
		Failure:  describeBackupRun(s.Failure),
		Failures: s.Failures,
	}, nil
}

func listBackups(c *request.Caller, _ *api.NoParameters) ([]api.Backup, error) {
	list, err := c.Broker.Backups.List(c.Ctx)
	if err != nil {
		return nil, err
	}
	damage := c.Broker.Backups.Damage()
	rows := make([]api.Backup, len(list))
	for i, b := range list {
		rows[i] = describeBackup(b.Summary)
		if files := damage.Files[b.ID]; files > 0 {
			rows[i].IsDamaged = true
			rows[i].Error = fmt.Sprintf("missing or corrupt files: %d of %d", files, b.Files)
		}
		if b.Err != nil {
			rows[i].Error = b.Err.Error()
		}
	}
	return rows, nil
}

func verifyBackup(c *request.Caller, req *api.IDPath) (*api.VerifiedBackup, error) {
	if err := c.RemoveDeadlines(); err != nil {
		return nil, err
	}
	summary, damaged, err := c.Broker.Backups.Verify(c.Ctx, req.ID, c.ProgressReporter())
	if err != nil {
		return nil, err
	}
	return &api.VerifiedBackup{Backup: describeBackup(summary), Damaged: request.NonNil(damaged)}, nil
}
