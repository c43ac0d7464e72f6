//go:build !race

package retained

const raceEnabled = false
