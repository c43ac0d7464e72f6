package routing

// DelayTopic names the internal topic in which a tenant's delayed messages wait. It has one
// partition for each of DelayLevels.
const DelayTopic = "amq.delayed"

// DelayLevels holds the delay of each level in milliseconds, ascending. It is part of
// the on-disk format.
var DelayLevels = func() (levels []int64) {
	const second, minute, hour, day = 1000, 60_000, 3_600_000, 86_400_000
	for _, unit := range []struct{ step, end int64 }{
		{10, second}, {second, minute}, {minute, hour}, {hour, day}, {day, 31 * day},
	} {
		for d := unit.step; d < unit.end; d += unit.step {
			levels = append(levels, d)
		}
	}
	return levels
}()
