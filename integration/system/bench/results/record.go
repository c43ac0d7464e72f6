package results

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"os"
	"slices"
)

// RecordVariable is the environment variable that names the file to which Record appends.
const RecordVariable = "BENCH_RECORDS"

// Figures holds the outcome of one run.
type Figures map[Figure]float64

// record is a line of the file that RecordVariable names.
type record struct {
	Row, Broker string
	Figures     Figures
}

// Record reports one run of a broker in a scenario to `make bench`, and does nothing in a program that
// was started otherwise. It leaves out figures that are not finite, which stand for unknown ones.
func Record(row, broker string, figures Figures) error {
	path := os.Getenv(RecordVariable)
	if path == "" {
		return nil
	}

	known := Figures{}
	for figure, value := range figures {
		if !math.IsNaN(value) && !math.IsInf(value, 0) {
			known[figure] = math.Round(value*1000) / 1000
		}
	}

	file, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o644)
	if err != nil {
		return err
	}
	return errors.Join(json.NewEncoder(file).Encode(record{row, broker, known}), file.Close())
}

// ReadRecords returns the cells that Record has written to a file, in the order of their first runs.
// A missing file has none.
func ReadRecords(path string) (cells []Cell, err error) {
	text, err := os.ReadFile(path)
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return nil, err
	}

	for line := range bytes.Lines(text) {
		var r record
		if err := json.Unmarshal(line, &r); err != nil {
			return nil, fmt.Errorf("read %s: %w", path, err)
		}

		i := slices.IndexFunc(cells, func(c Cell) bool { return c.Row == r.Row && c.Broker == r.Broker })
		if i < 0 {
			i = len(cells)
			cells = append(cells, Cell{r.Row, r.Broker, map[Figure]Runs{}})
		}
		for figure, value := range r.Figures {
			cells[i].Figures[figure] = append(cells[i].Figures[figure], value)
		}
	}
	return cells, nil
}
