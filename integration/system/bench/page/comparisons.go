package page

import (
	"cmp"
	"slices"

	"github.com/trivium-mq/trivium/integration/system/bench/results"
)

const kafkaWithFsync = "Kafka with fsync"

var peers = []string{results.RabbitMQ, results.Mosquitto, results.Kafka}

// comparison is a table that sets Trivium beside one peer in each row. It is also a source of the table of wins.
type comparison struct {
	block   string
	section string // a link that says where its rows are from
	figures []results.Figure
	rows    []row // nil selects all rows of the part with the name of the block
}

// row is a row of a part. An empty title stands for its name.
type row struct{ part, name, title string }

var rateAndTail = []results.Figure{results.Rate, results.P99}

var comparisons = []comparison{
	{block: "rates", section: "[One node](#rates-on-one-node)", figures: rateAndTail},
	{block: "patterns", section: "[Patterns](#clients-that-do-not-batch)", figures: []results.Figure{results.Rate}},
	{block: "stomp", section: "[STOMP](#stomp)", figures: rateAndTail},
	{block: "web-stomp", section: "[STOMP](#stomp)", figures: []results.Figure{results.Memory, results.CPUTime}},
	{block: "sizes", section: "[Sizes](#message-size-and-queue-count)", figures: rateAndTail},
	{block: "cluster", section: "[Three nodes](#three-nodes)", figures: rateAndTail},
	{
		block:   "bytes",
		section: "[Zones](#bytes-between-zones)",
		figures: []results.Figure{results.Rate, results.LinkBytes, results.DiskBytes},
	},
	{
		block:   "disks",
		section: "[Disks](#slower-disks)",
		figures: rateAndTail,
		rows: []row{
			{"slow-disk", "One confirm at a time", "Each sync takes 2 ms longer"},
			{"journal", "One confirm at a time", "ext4 with a journal"},
		},
	},
	{block: "syncs", section: "[Disks](#slower-disks)", figures: []results.Figure{results.Syncs}},
	{
		block:   "failures",
		section: "[Failures](#while-another-node-has-failed)",
		figures: []results.Figure{results.LongestWait},
		rows: []row{
			{"failures", "kill -9: Confirms", ""},
			{"failures", "kill -9: Declare, bind and delete", ""},
			{"failures", "kill -9: MQTT QoS 1", ""},
			{"failures", "kill -9: Kafka transactions", ""},
			{"failures", "kill -9: The failed node's delivery is freed", "kill -9: Redelivery"},
			{"failures", "Hang: Confirms", ""},
			{"failures", "Hang: Declare, bind and delete", ""},
			{"failures", "Hang: MQTT QoS 1", ""},
			{"failures", "Hang: Kafka transactions", ""},
			{"failures", "Hang: The failed node's delivery is freed", "Hang: Redelivery"},
		},
	},
	{block: "distant", section: "[Distance](#distant-nodes)", figures: []results.Figure{results.P50, results.LongestWait}},
	{
		block:   "sessions",
		section: "[Sessions](#persistent-sessions)",
		figures: []results.Figure{results.CPUTime, results.PeakMemory},
		rows: []row{
			{"sessions", "create", "Create"},
			{"sessions", "restart", "Start after kill -9"},
			{"sessions", "reconnect", "Resume and receive"},
		},
	},
	{block: "devices", section: "[A device](#a-device)", figures: []results.Figure{results.CPUPerDevice, results.MemoryPerDevice}},
	{block: "uploads", section: "[Memory](#peak-memory)", figures: []results.Figure{results.Elapsed, results.PeakMemory}},
	{block: "kafka", section: "[One node](#apache-kafka)", figures: []results.Figure{results.Rate, results.MeanLatency}},
	{block: "kafka-replay", section: "[One node](#apache-kafka)", figures: []results.Figure{results.Rate}},
	{block: "kafka-variants", section: "[One node](#apache-kafka)", figures: []results.Figure{results.Rate}},
	{
		block:   "kafka-cluster",
		section: "[Three nodes](#three-nodes)",
		figures: []results.Figure{results.Rate, results.MeanLatency},
	},
}

// line is a row of a comparison that has been measured.
type line struct {
	part        *results.Part
	name, title string
	peer        string // empty if only Trivium was measured
}

func (l line) runs(broker string, figure results.Figure) results.Runs {
	return l.part.Get(l.name, broker, figure)
}

func (l line) cell(broker string, figure results.Figure) string {
	return spread(figure, l.runs(broker, figure))
}

// advantage returns how many times better Trivium is than a broker. ok is false unless both have the figure.
func (l line) advantage(broker string, figure results.Figure) (times float64, ok bool) {
	ours, theirs := l.runs(results.Trivium, figure), l.runs(broker, figure)
	if len(ours) == 0 || len(theirs) == 0 {
		return 0, false
	}
	return advantage(figure, ours, theirs), true
}

func (l line) ratio(broker string, figure results.Figure) string {
	if times, ok := l.advantage(broker, figure); ok {
		return ratio(times)
	}
	return ""
}

// lines returns the rows of a comparison that have been measured.
func (r *renderer) lines(c comparison) (lines []line) {
	rows := c.rows
	if rows == nil {
		for _, name := range r.part(c.block).Rows() {
			rows = append(rows, row{part: c.block, name: name})
		}
	}

	for _, row := range rows {
		l := line{part: r.part(row.part), name: row.name, title: cmp.Or(row.title, row.name)}
		for _, cell := range l.part.Cells {
			if cell.Row == row.name && slices.Contains(peers, cell.Broker) {
				l.peer = cell.Broker
			}
		}
		if slices.Contains(l.part.Rows(), row.name) {
			lines = append(lines, l)
		}
	}
	return lines
}

// compare returns the table of a comparison.
func (r *renderer) compare(c comparison) string {
	lines := r.lines(c)
	var names []string
	for _, l := range lines {
		if l.peer != "" && !slices.Contains(names, l.peer) {
			names = append(names, l.peer)
		}
	}
	if slices.Equal(names, []string{results.Kafka}) {
		return compareWithKafka(lines)
	}

	peer := "Peer"
	if len(names) == 1 {
		peer = names[0]
	}
	t := table{{"Scenario", "Peer"}}
	for _, figure := range c.figures {
		t[0] = append(t[0], "Trivium, "+units[figure], peer+", "+units[figure], "Ratio")
	}
	first := c.figures[0]
	t[0] = append(t[0], results.FlashMQ+", "+units[first], "Ratio to "+results.FlashMQ) // left out if empty

	for _, l := range lines {
		cells := []string{l.title, ""}
		if len(names) > 1 {
			cells[1] = l.peer
		}
		for _, figure := range c.figures {
			times := ""
			if figure == results.Rate {
				times = l.ratio(l.peer, figure)
			}
			cells = append(cells, l.cell(results.Trivium, figure), l.cell(l.peer, figure), times)
		}
		t.add(append(cells, l.cell(results.FlashMQ, first), l.ratio(results.FlashMQ, first))...)
	}
	return t.String()
}

func compareWithKafka(lines []line) string {
	t := table{{"Scenario", results.Trivium, results.Kafka, kafkaWithFsync, "Ratio", "Ratio with fsync"}}
	for _, l := range lines {
		figure := results.Rate
		if len(l.runs(results.Trivium, figure)) == 0 {
			figure = results.MeanLatency
		}
		t.add(l.title+", "+units[figure], l.cell(results.Trivium, figure),
			l.cell(results.Kafka, figure), l.cell(kafkaWithFsync, figure),
			l.ratio(results.Kafka, figure), l.ratio(kafkaWithFsync, figure))
	}
	return t.String()
}
