//go:build race

package retained

const raceEnabled = true
