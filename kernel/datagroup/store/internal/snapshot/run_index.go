package snapshot

import "time"

// indexRetry is the pause after a failure to write an index file, and between log lines about it.
const indexRetry = time.Minute

// updateIndex frees the segments of trimmed runs, and moves old runs from memory to index files. It
// runs between jobs, which do not depend on its success.
func (w *Writer) updateIndex() {
	records := w.Machine.Log()
	err := records.ReleaseTrimmed()
	if w.Now() < w.indexRetryAt {
		return
	}

	if err == nil {
		err = records.IndexRuns()
	}
	if err != nil && records == w.Machine.Log() {
		w.indexRetryAt = w.Now() + int64(indexRetry)
		w.Logger.Warn().Err(err).Dur("retry_in", indexRetry).
			Msg("failed to update the index of old segments; it takes more memory until the next attempt")
	}
}

// WakeForIndex makes an idle Run update the index if that is due. Every replica calls it each second.
func (w *Writer) WakeForIndex() {
	if w.waiting.Load() == 0 && w.Machine.Log().IndexDue() {
		w.Wake()
	}
}
