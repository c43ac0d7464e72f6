// Package results holds the figures of `make bench`: how a benchmark reports them, and the data file
// that keeps every run.
package results

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
)

// Path is the data file, relative to the root of the repository.
const Path = "docs/reference/benchmarks.json"

// The brokers whose figures the pages tell apart.
const (
	Trivium   = "Trivium"
	Baseline  = "Baseline" // another build, in place of the peers
	RabbitMQ  = "RabbitMQ"
	Mosquitto = "Mosquitto"
	Kafka     = "Kafka"
	FlashMQ   = "FlashMQ" // beside Mosquitto, if FlashMQVariable is set
)

// FlashMQVariable is the environment variable that names the binary of FlashMQ, which no package registry has.
const FlashMQVariable = "FLASHMQ"

// TopicAlone is the row of the part "replay" without a queue.
const TopicAlone = "The topic alone"

// The scenarios of the part "nodes". Its rows are the sizes of the cluster, and these take the place of the brokers.
const (
	Idle          = "Idle"
	QueuedMessage = "Queued message"
	Command       = "Command"
)

// Figure names a quantity and its unit.
type Figure string

// More is better for Rate and MessagesPerSync, and less for the others.
const (
	Rate            Figure = "messages_per_second"
	MessagesPerSync Figure = "messages_per_sync"
	P50             Figure = "p50_ms"
	P99             Figure = "p99_ms"
	MeanLatency     Figure = "mean_latency_ms"
	CPUPerMessage   Figure = "cpu_us_per_message"
	CPUPerDevice    Figure = "cpu_us_per_device"
	MemoryPerDevice Figure = "kib_per_device"
	CPUShare        Figure = "cpu_percent_of_core"
	CPUTime         Figure = "cpu_seconds"
	SystemCalls     Figure = "system_calls_per_message"
	Memory          Figure = "resident_mib"
	PeakMemory      Figure = "peak_resident_mib"
	CommandMemory   Figure = "command_peak_resident_mib"
	Written         Figure = "written_mib_per_minute"
	BytesRead       Figure = "bytes_read_per_message"
	BytesStored     Figure = "bytes_stored_per_message"
	BytesFetched    Figure = "bytes_fetched_per_message"
	BytesSent       Figure = "bytes_sent_per_message"
	LinkBytes       Figure = "bytes_between_nodes_per_byte" // of payload
	DiskBytes       Figure = "bytes_written_per_byte"       // by one node, for a byte of payload
	SentRate        Figure = "sent_kb_per_second"
	Elapsed         Figure = "seconds"
	LongestWait     Figure = "longest_wait_seconds" // at most WaitLimit
	Syncs           Figure = "syncs_in_a_row"
	MedianLag       Figure = "median_lag_seconds"
	HighestLag      Figure = "highest_lag_seconds"
	Promotion       Figure = "promotion_seconds"      // until the first confirm
	CPURatio        Figure = "cpu_ratio_with_standby" // to the CPU time without one
	Errors          Figure = "errors"
	Repeats         Figure = "repeats"
	Lost            Figure = "lost"
)

// The figures of the part "features".
const (
	UsualSize   Figure = "usual_size"
	UsualTime   Figure = "usual_size_ms"
	TenfoldTime Figure = "tenfold_size_ms"
)

// WaitLimit is the LongestWait of a client that was given up.
const WaitLimit = 20

// File is the data file. All its parts are of one build on one machine.
type File struct {
	Setting
	Parts []Part `json:"parts"`
}

// Setting is what figures must share to stand on one page.
type Setting struct {
	Commit  string  `json:"commit"` // the last one that changed the broker
	Machine Machine `json:"machine"`
}

// Part is what one part of `make bench` has measured.
type Part struct {
	Name     string            `json:"name"`
	Runs     int               `json:"runs"`
	Seconds  int               `json:"seconds"`  // that the part took
	Versions map[string]string `json:"versions"` // by program
	Cells    []Cell            `json:"cells"`
}

// Machine describes the computer, and the file system that holds the brokers' data.
type Machine struct {
	CPU        string `json:"cpu"`
	Cores      int    `json:"cores"`
	MemoryGiB  int    `json:"memory_gib"`
	System     string `json:"system"`
	FileSystem string `json:"file_system"` // says whether ext4 has a journal
}

// Cell holds the runs of one broker in one scenario.
type Cell struct {
	Row     string          `json:"row"`
	Broker  string          `json:"broker"`
	Figures map[Figure]Runs `json:"figures"`
}

// Runs holds a figure of each run, in the order of the runs.
type Runs []float64

// Median needs at least one run.
func (r Runs) Median() float64 {
	sorted := slices.Sorted(slices.Values(r))
	return (sorted[(len(r)-1)/2] + sorted[len(r)/2]) / 2
}

// Part returns the part with a name, or nil.
func (f *File) Part(name string) *Part {
	for i := range f.Parts {
		if f.Parts[i].Name == name {
			return &f.Parts[i]
		}
	}
	return nil
}

// ErrOtherSetting says that a benchmark ran with another build, or on another machine, than those in the data file.
var ErrOtherSetting = errors.New("the saved figures are of another build or machine")

// Put adds a part that was measured in a setting, or replaces the one with its name. It returns ErrOtherSetting if that
// is not the file's setting.
func (f *File) Put(part Part, in Setting) error {
	if in != f.Setting {
		return ErrOtherSetting
	}

	if old := f.Part(part.Name); old != nil {
		*old = part
	} else {
		f.Parts = append(f.Parts, part)
	}
	return nil
}

// Rows returns the titles of the scenarios, in the order in which they were measured.
func (p *Part) Rows() (rows []string) {
	for _, c := range p.Cells {
		if !slices.Contains(rows, c.Row) {
			rows = append(rows, c.Row)
		}
	}
	return rows
}

// Get returns the runs of a figure, or nil if it was not measured.
func (p *Part) Get(row, broker string, figure Figure) Runs {
	for _, c := range p.Cells {
		if c.Row == row && c.Broker == broker {
			return c.Figures[figure]
		}
	}
	return nil
}

// Load reads the data file below root.
func Load(root string) (*File, error) {
	text, err := os.ReadFile(filepath.Join(root, Path))
	if err != nil {
		return nil, err
	}

	var f File
	decoder := json.NewDecoder(bytes.NewReader(text))
	decoder.DisallowUnknownFields()
	if err := decoder.Decode(&f); err != nil {
		return nil, fmt.Errorf("read %s: %w", Path, err)
	}
	return &f, nil
}

// cellText matches a Cell in indented JSON.
var cellText = regexp.MustCompile(`(?s)\{\s+"row":.*?\}\s+\}`)

// Save replaces the data file below root atomically. Each cell takes one line.
func (f *File) Save(root string) error {
	text, err := json.MarshalIndent(f, "", "  ")
	if err != nil {
		return err
	}
	text = cellText.ReplaceAllFunc(text, func(cell []byte) []byte {
		var line bytes.Buffer
		if json.Compact(&line, cell) != nil {
			return cell
		}
		return line.Bytes()
	})

	path := filepath.Join(root, Path)
	if err := os.WriteFile(path+".new", append(text, '\n'), 0o644); err != nil {
		return err
	}
	return os.Rename(path+".new", path)
}
