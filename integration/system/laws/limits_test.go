package laws

import (
	"fmt"
	"maps"
	"math"
	"math/rand/v2"
	"slices"
)

// The flags of the limits that clients depend on.
const (
	windowFlag           = "--mqtt-max-in-flight"
	windowV3Flag         = "--mqtt-max-in-flight-v3"
	frameMaxFlag         = "--amqp-frame-max"
	maxPacketFlag        = "--mqtt-max-packet"
	awaitingPubrelFlag   = "--mqtt-max-awaiting-pubrel"
	subscriberBufferFlag = "--mqtt-subscriber-buffer"
	subscriptionsFlag    = "--mqtt-max-subscriptions"
)

// A limitRange is the range of a node's setting, from its smallest valid value to its default.
type limitRange struct {
	flag              string
	smallest, initial int
}

// flowLimits only make clients wait, so all laws hold at any of their values.
var flowLimits = []limitRange{
	{windowFlag, 1, 1024},
	{windowV3Flag, 1, 20},
	{"--mqtt-receive-maximum", 1, 4096},
	{"--mqtt-topic-aliases", 0, 64},
	{frameMaxFlag, 8 << 10, 128 << 10},
	{"--amqp-channel-max", 1, 2047},
	{"--amqp-blocked-buffer", 64 << 10, 4 << 20},
	{"--memory-in-flight", 1, 16 << 20},
	{"--memory-volatile", 1, 64 << 20},
	{"--memory-cache", 1, 64 << 20},
}

// refusingLimits make the node refuse a request or close a connection. Only the clients of a fleet take them into account.
var refusingLimits = []limitRange{
	{maxPacketFlag, 1 << 10, 16 << 20},
	{awaitingPubrelFlag, 1, 8192},
	{subscriberBufferFlag, 1, 32 << 20},
	{subscriptionsFlag, 1, 20_000},
	{"--mqtt-max-connect-packet", 1 << 10, 256 << 10},
	{"--mqtt-max-user-properties", 1, 1024},
	{"--mqtt-max-client-id", 64, 8 << 10},
	{"--kafka-max-batch", 1 << 10, 1_048_588},
}

// The random streams of a seed, besides those of its two plans. With a stream of its own, a new limit changes no step.
const (
	limitStream = 2 + iota
	profileStream
	fleetStream
	trialStream
)

// limits are the settings of a node, by their flags.
type limits map[string]int

func drawLimits(random *rand.Rand, ranges []limitRange) limits {
	drawn := limits{}
	for _, r := range ranges {
		drawn[r.flag] = drawBetween(random, r.smallest, r.initial)
	}
	return drawn
}

// drawBetween returns each end of a range in a third of the draws. In the others, each order of magnitude is equally likely.
func drawBetween(random *rand.Rand, smallest, largest int) int {
	from := float64(max(smallest, 1))
	between := int(from * math.Pow(float64(largest)/from, random.Float64()))
	return oneOf(random, smallest, between, largest)
}

func oneOf[T any](random *rand.Rand, from ...T) T { return from[random.IntN(len(from))] }

func (l limits) args() (args []string) {
	for _, flag := range slices.Sorted(maps.Keys(l)) {
		args = append(args, fmt.Sprint(flag, "=", l[flag]))
	}
	return args
}
