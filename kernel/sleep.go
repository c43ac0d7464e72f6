package kernel

import (
	"context"
	"time"

	"github.com/trivium-mq/trivium/storage/wakeup"
)

// Sleep is wakeup.Sleep. Only the benchmarks call it by this name.
func Sleep(ctx context.Context, d time.Duration) bool { return wakeup.Sleep(ctx, d) }
