//go:build !unix

package local

import (
	"context"

	"github.com/trivium-mq/trivium/cmd/trivium/config"
)

func checkServiceFiles(context.Context, *config.Loaded) config.Problems { return nil }
