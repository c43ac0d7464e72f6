package backup

import (
	"errors"
	"path"

	"github.com/hashicorp/raft"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datadir"
	"github.com/trivium-mq/trivium/kernel/placement"
	"github.com/trivium-mq/trivium/metasvc"
	"github.com/trivium-mq/trivium/metasvc/raftgroup"
	"github.com/trivium-mq/trivium/storage/wal"
)

// tailBatch is how many bytes of entries are appended to the log of a backup at once.
const tailBatch = 1 << 20

// log writes the backup's WAL: the data group's entries after its checkpoint, and both
// groups' terms. It is not rate-limited, because the node cannot truncate its log
// meanwhile.
func (b *job) log(data *placement.Backup) (err error) {
	dir := path.Join(b.order.Dir, datadir.WALDir)
	w, err := wal.Open(b.fs, dir, wal.Options{FileSize: tailBatch, SkipSync: true, NoAhead: true})
	if err != nil {
		return err
	}
	err = b.tail(w, data)
	if err = errors.Join(err, w.Close()); err != nil {
		return err
	}
	// The WAL's lock file does not belong in a backup.
	if err := b.fs.Remove(path.Join(dir, "LOCK")); err != nil {
		return err
	}
	return b.add(datadir.WALDir)
}

func (b *job) tail(w *wal.WAL, data *placement.Backup) error {
	n := b.node
	err := errors.Join(raftgroup.Begin(w.Group(metasvc.CatalogGroup), n.Catalog.Raft().Term()),
		raftgroup.Begin(w.Group(datadir.DataGroup), n.Store.Raft().Term()))
	if err != nil {
		return err
	}
	var logs []*raft.Log
	size := 0
	flush := func() error {
		err := w.Group(datadir.DataGroup).StoreLogs(logs)
		logs, size = nil, 0
		return errors.Join(err, b.ctx.Err())
	}
	err = data.Entries(func(l *raft.Log) error {
		logs = append(logs, l)
		if size += len(l.Data); size < tailBatch {
			return nil
		}
		return flush()
	})
	if errors.Is(err, raft.ErrLogNotFound) {
		return kernel.Errorf(kernel.CodeUnavailable, "", "", "the log was truncated during the backup; try again")
	}
	if err != nil {
		return err
	}
	return flush()
}
