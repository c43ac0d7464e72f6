package page

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/trivium-mq/trivium/integration/system/bench/results"
)

const repository = "../../../.."

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func TestPagesMatchTheDataFile(t *testing.T) {
	files, err := render(repository)
	must(t, err)
	for path, want := range files {
		got, err := os.ReadFile(filepath.Join(repository, path))
		must(t, err)
		if string(got) != want {
			t.Errorf("%s differs from what %s gives; run `make bench ONLY=none`", path, results.Path)
		}
	}
}

func TestPagesNeedEveryPart(t *testing.T) {
	t.Setenv("TMPDIR", t.TempDir())
	root, err := Copy(repository)
	must(t, err)
	complete, err := results.Load(root)
	must(t, err)

	for i, missing := range complete.Parts {
		file := results.File{Setting: complete.Setting, Parts: slices.Delete(slices.Clone(complete.Parts), i, i+1)}
		must(t, file.Save(root))
		if err := Write(root); err == nil || !strings.Contains(err.Error(), "has no part "+missing.Name) {
			t.Errorf("without the part %s: got %v, want an error that names it", missing.Name, err)
		}
	}
}

func TestDataFileRefusesAnotherBuildOrMachine(t *testing.T) {
	file, err := results.Load(repository)
	must(t, err)
	otherBuild, otherMachine := file.Setting, file.Setting
	otherBuild.Commit = "other"
	otherMachine.Machine.Cores++

	for _, setting := range []results.Setting{otherBuild, otherMachine} {
		err := file.Put(results.Part{Name: "rates"}, setting)
		if !errors.Is(err, results.ErrOtherSetting) || len(file.Part("rates").Cells) == 0 {
			t.Errorf("%+v: got %v, want a refusal that keeps the saved figures", setting, err)
		}
	}
}

// The pages get the figures of a part that is recorded and saved, and say where the peer has won.
func TestNewMeasurementReachesThePages(t *testing.T) {
	t.Setenv("TMPDIR", t.TempDir())
	root, err := Copy(repository)
	must(t, err)
	records := filepath.Join(root, "records")
	t.Setenv(results.RecordVariable, records)

	for _, rate := range []float64{1210, 1000, 1104} {
		must(t, results.Record("Example", results.Trivium, results.Figures{results.Rate: rate}))
		must(t, results.Record("Example", results.RabbitMQ, results.Figures{results.Rate: 2 * rate}))
		must(t, results.Record("With FlashMQ", results.Trivium, results.Figures{results.Rate: 3000}))
		must(t, results.Record("With FlashMQ", results.FlashMQ, results.Figures{results.Rate: 4000}))
	}

	file, err := results.Load(root)
	must(t, err)
	cells, err := results.ReadRecords(records)
	must(t, err)
	must(t, file.Put(results.Part{Name: "stomp", Runs: 3, Cells: cells}, file.Setting))
	must(t, file.Save(root))
	must(t, Write(root))

	text, err := os.ReadFile(filepath.Join(root, pages[1]))
	must(t, err)
	for _, want := range []string{
		"| Example | 1,100 (1,000–1,210) | 2,210 (2,000–2,420) | 0.50 |",
		"| Example | msg/s | 2,210 | 1,100 |",
		"| With FlashMQ | 3,000 |  |  | 4,000 | 0.75 |",
		"| With FlashMQ | msg/s | 4,000 | 3,000 |",
	} {
		if !strings.Contains(string(text), want) {
			t.Errorf("the page lacks the row %q", want)
		}
	}
}

func TestFeaturesListTheirGaps(t *testing.T) {
	cell := func(row, broker string, usual, tenfold float64) results.Cell {
		figures := map[results.Figure]results.Runs{results.UsualSize: {1000}, results.UsualTime: {usual}, results.TenfoldTime: {tenfold}}
		return results.Cell{Row: "s: " + row, Broker: broker, Figures: figures}
	}
	cells := []results.Cell{
		cell("Level", results.Trivium, 10, 150), cell("Level", results.RabbitMQ, 9.5, 150),
		cell("Slower", results.Trivium, 10, 100), cell("Slower", results.RabbitMQ, 20, 50),
		cell("Growing", results.Trivium, 10, 160),
		cell("Synced", results.Trivium, 10, 100), cell("Synced", results.Mosquitto, 1, 10),
	}
	r := renderer{file: &results.File{Parts: []results.Part{{Name: "features", Cells: cells}}}}

	gaps := r.features()

	want := "| `s` | Slower | It takes 2.0 times as long as RabbitMQ for 10 N |\n" +
		"| `s` | Growing | It takes 16 times as long for 10 N as for N |\n\n"
	if !strings.HasSuffix(gaps, "---|\n"+want) {
		t.Errorf("gaps: got %s, want %s", gaps, want)
	}
}
