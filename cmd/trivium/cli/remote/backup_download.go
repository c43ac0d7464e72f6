package remote

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/signal"
	"path/filepath"
	"syscall"

	"github.com/dustin/go-humanize"

	"github.com/trivium-mq/trivium/cmd/trivium/apiclient"
	"github.com/trivium-mq/trivium/cmd/trivium/cli/command"
	"github.com/trivium-mq/trivium/kernel/node/backup"
	"github.com/trivium-mq/trivium/protocols/admin/api"
)

// downloadBackup saves a backup archive in the file name, or writes it to standard output if name is "-". The file has
// a temporary name until it is completely received and verified.
func downloadBackup(a *command.App, c *command.Client, body api.ArchiveSettings, name string) error {
	if name == "-" {
		s, err := receiveArchive(c, body, a.Out)
		return cmp.Or(err, s.Incomplete())
	}
	if _, err := os.Lstat(name); err == nil {
		return command.Usagef("--file %s exists", name)
	}

	var stop func()
	c.Ctx, stop = signal.NotifyContext(c.Ctx, os.Interrupt, syscall.SIGTERM) // so that the partial file is removed
	defer stop()

	f, err := os.CreateTemp(filepath.Dir(name), filepath.Base(name)+".*.partial")
	if err != nil {
		return err
	}

	s, err := receiveArchive(c, body, f)
	if err == nil {
		err = f.Sync()
	}
	if err = errors.Join(err, f.Close()); err == nil {
		err = os.Rename(f.Name(), name)
	}
	if err != nil {
		return errors.Join(err, os.Remove(f.Name()))
	}
	fmt.Fprintf(a.Out, "node %s: %d files, %s in %s, %.1f s\n",
		command.Cell(s.Node), s.Files, humanize.IBytes(uint64(s.Bytes)), name, s.Took.Seconds())
	return s.Incomplete()
}

// receiveArchive copies a backup archive to w and verifies it on the way.
func receiveArchive(c *command.Client, body api.ArchiveSettings, w io.Writer) (backup.Summary, error) {
	untimed := *c
	untimed.HTTP = &http.Client{Transport: c.HTTP.Transport}
	resp, err := untimed.Send(api.DownloadBackup.Call(api.DownloadBackupRequest{Body: body}))
	if err != nil {
		return backup.Summary{}, err
	}
	defer resp.Body.Close()

	counter := &progressWriter{progress: apiclient.NewProgress("backing up", apiclient.Sizes)}
	defer counter.progress.Finish()

	_, _ = fmt.Sscanf(resp.Header.Get(api.ProgressHeader), "0/%d", &counter.total) // without it, no progress is shown
	s, err := backup.VerifyArchive(io.TeeReader(resp.Body, io.MultiWriter(w, counter)))
	if s.Incomplete() != nil {
		return s, nil // the archive is whole, although the node has cut the response short to report the failure
	}
	return s, err
}

// progressWriter shows the bytes written to it as progress.
type progressWriter struct {
	progress    *apiclient.Progress
	done, total int64
}

func (w *progressWriter) Write(p []byte) (int, error) {
	w.done += int64(len(p))
	w.progress.Update(min(w.done, w.total), w.total)
	return len(p), nil
}
