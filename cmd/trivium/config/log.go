package config

import (
	"io"

	"github.com/rs/zerolog"
)

// Log configures logging to standard error.
type Log struct {
	Level  string `key:"level" default:"info" choice:"debug|info|warn|error" about:"minimum log ''level''; applied again on SIGHUP"`
	Format string `key:"format" default:"console" choice:"console|json" about:"log ''format''"`
}

// Logger returns a logger that writes to w. It sets the level for all loggers of the process, so that
// package loglevel can change it.
func (l *Log) Logger(w io.Writer) zerolog.Logger {
	level, _ := zerolog.ParseLevel(l.Level) // validated by Load
	if l.Format == "console" {
		w = zerolog.ConsoleWriter{Out: w, NoColor: true, TimeFormat: "2006-01-02T15:04:05.000Z07:00"}
	}
	zerolog.TimeFieldFormat = zerolog.TimeFormatUnixMs
	zerolog.SetGlobalLevel(level)
	return zerolog.New(w).With().Timestamp().Logger()
}
