package server

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"regexp"
	"runtime"
	"runtime/pprof"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/common/expfmt"

	"github.com/trivium-mq/trivium/cmd/trivium/config"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

// recentLogBytes is the minimum amount of recent log output that a node keeps for debug bundles.
const recentLogBytes = 512 << 10

// recentLog keeps the last lines that were written to it. It is safe for concurrent use.
type recentLog struct {
	mu           sync.Mutex
	older, newer []byte
}

// Write implements io.Writer. p must consist of whole lines.
func (l *recentLog) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.newer) >= recentLogBytes {
		l.older, l.newer = l.newer, nil
	}
	l.newer = append(l.newer, p...)
	return len(p), nil
}

func (l *recentLog) writeTo(w io.Writer) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	_, err := io.Copy(w, io.MultiReader(bytes.NewReader(l.older), bytes.NewReader(l.newer)))
	return err
}

// diagnostics collects a node's files for a debug bundle.
type diagnostics struct {
	settings *config.Loaded
	metrics  prometheus.Gatherer
	log      *recentLog
}

// The parts of a URL that may hold a credential.
var (
	urlUser  = regexp.MustCompile(`(://)[^/\s]+@`)
	urlQuery = regexp.MustCompile(`(://[^\s?"]+\?)[^\s"]+`)
)

// collect implements status.Diagnose. It lists what it could not collect in errors.txt.
func (d *diagnostics) collect(ctx context.Context, cpu time.Duration) map[string][]byte {
	files := map[string][]byte{}
	add := func(name string, write func(io.Writer) error) {
		var b bytes.Buffer
		if err := write(&b); err != nil {
			files["errors.txt"] = fmt.Appendf(files["errors.txt"], "%s: %v\n", name, err)
		}
		if b.Len() > 0 {
			files[name] = b.Bytes()
		}
	}

	// Level 1 groups equal stacks and omits the arguments of functions.
	add("goroutines.txt", func(w io.Writer) error { return pprof.Lookup("goroutine").WriteTo(w, 1) })
	add("heap.pprof", func(w io.Writer) error { return pprof.Lookup("heap").WriteTo(w, 0) })
	if cpu > 0 {
		add("cpu.pprof", func(w io.Writer) error { return profileCPU(ctx, w, cpu) })
	}

	add("process.txt", describeProcess)
	add("metrics.txt", d.writeMetrics)
	add("config.yaml", d.settings.WriteYAML)
	add("log.txt", d.log.writeTo)
	for _, name := range []string{"config.yaml", "log.txt"} {
		files[name] = urlQuery.ReplaceAll(urlUser.ReplaceAll(files[name], []byte("$1********@")), []byte("$1********"))
	}
	return files
}

func profileCPU(ctx context.Context, w io.Writer, d time.Duration) error {
	if err := pprof.StartCPUProfile(w); err != nil {
		return err
	}
	defer pprof.StopCPUProfile()
	if !wakeup.Sleep(ctx, d) {
		return ctx.Err()
	}
	return nil
}

func describeProcess(w io.Writer) error {
	host, _ := os.Hostname() // may stay empty
	_, err := fmt.Fprintf(w, "version: %s\ngo: %s %s/%s\nhost: %s\ncpus: %d\ntime: %s\n",
		Version, runtime.Version(), runtime.GOOS, runtime.GOARCH, host,
		runtime.GOMAXPROCS(0), time.Now().UTC().Format(time.RFC3339Nano))
	return err
}

func (d *diagnostics) writeMetrics(w io.Writer) error {
	families, err := d.metrics.Gather()
	for _, f := range families {
		_, failed := expfmt.MetricFamilyToText(w, f)
		err = errors.Join(err, failed)
	}
	return err
}
