package tier

import (
	"context"
	"errors"
	"github.com/trivium-mq/trivium/storage/log"
	"io/fs"
)

// downloadChunk is the size of one request of Download in bytes.
const downloadChunk = 4 << 20

// Download gives an evicted segment a local copy again, and does nothing for any other segment. It
// resumes an interrupted download. The caller excludes other uses of log.Log.Fetch, and pins the
// segment if the copy must stay.
func (m *Manager) Download(ctx context.Context, l *log.Log, meta log.SegmentMeta) error {
	if st, _ := l.Segment(meta.ID); st.SegmentMeta != meta || !st.Evicted {
		return nil
	}

	f, err := l.Fetch(meta.ID)
	if err != nil {
		return err
	}

	if err = m.receive(ctx, meta, f); err != nil {
		err = errors.Join(err, f.Stop())
	} else {
		err = f.Finish()
	}
	if isDamage(err) || errors.Is(err, log.ErrCorrupt) {
		m.suspect(meta, err)
	}
	if err != nil {
		return err
	}

	m.replica.Lock()
	defer m.replica.Unlock()

	if m.replica.Log() != l {
		return fs.ErrNotExist
	}
	return l.Adopt(meta.ID)
}

// receive copies the rest of a segment's object to f.
func (m *Manager) receive(ctx context.Context, meta log.SegmentMeta, f *log.Fetch) error {
	buf := make([]byte, min(downloadChunk, meta.Size))
	for f.Offset() < f.Size() {
		chunk := buf[:min(int64(len(buf)), f.Size()-f.Offset())]
		err := m.bucket.readFull(ctx, m.Key(meta), f.Offset(), chunk)
		m.bucket.observe(err)
		if err != nil {
			return err
		}
		if _, err := f.Write(chunk); err != nil {
			return err
		}
	}
	return nil
}
