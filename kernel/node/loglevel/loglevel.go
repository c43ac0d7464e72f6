// Package loglevel changes the minimum level of all loggers of the process while it runs.
// Its functions are safe for concurrent use.
package loglevel

import (
	"slices"
	"strings"

	"github.com/rs/zerolog"

	"github.com/trivium-mq/trivium/kernel"
)

// names are the values of the setting log.level.
var names = []string{"debug", "info", "warn", "error"}

// Get returns the name of the current level.
func Get() string { return max(zerolog.GlobalLevel(), zerolog.DebugLevel).String() }

// Parse returns the level with the given name. Errors: CodeInvalid.
func Parse(name string) (zerolog.Level, error) {
	if !slices.Contains(names, name) {
		return 0, kernel.NewError(kernel.CodeInvalid, "the log level %.20q is not one of %s", name, strings.Join(names, ", "))
	}
	return zerolog.ParseLevel(name)
}

// Set changes the level, and logs the change even if the old or the new level would hide that line. Errors:
// CodeInvalid.
func Set(log zerolog.Logger, name string) error {
	level, err := Parse(name)
	if err != nil {
		return err
	}
	if was := Get(); was != name {
		Always(log).Str("from", was).Str("to", name).Msg("changed the log level")
	}
	zerolog.SetGlobalLevel(level)
	return nil
}

// Always starts a line of level info that is written at every minimum level.
func Always(log zerolog.Logger) *zerolog.Event {
	return log.Log().Str(zerolog.LevelFieldName, zerolog.LevelInfoValue)
}
