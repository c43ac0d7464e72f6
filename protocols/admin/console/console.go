// Package console embeds the web console, a single-page application that uses only the
// public HTTP API.
//
// The files in static are served as they are; there is no build step. static/lib holds
// third-party libraries and is written by update-lib.sh.
package console

import (
	"bytes"
	"compress/gzip"
	"crypto/sha256"
	"embed"
	"fmt"
	"net/http"
	"path"
	"strings"
	"sync"
	"time"
)

//go:embed static
var static embed.FS

// prefix is the URL path of all files except the page itself, which is at "/".
const prefix = "/console/"

// contentSecurityPolicy allows only the console's own files. Trusted Types make the
// browser reject any attempt to insert a string as HTML.
const contentSecurityPolicy = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' data:; font-src 'self'; " +
	"connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'"

// contentTypes does not depend on the host's MIME database, unlike package mime.
var contentTypes = map[string]string{
	".html":  "text/html; charset=utf-8",
	".js":    "text/javascript; charset=utf-8",
	".css":   "text/css; charset=utf-8",
	".txt":   "text/plain; charset=utf-8",
	".svg":   "image/svg+xml",
	".woff2": "font/woff2",
}

// file is an embedded file, prepared on its first request.
type file struct {
	plain, gzipped []byte
	hash           string
}

var files sync.Map // name -> *file

// Register adds the console's routes to mux. They need no authentication.
func Register(mux *http.ServeMux) {
	mux.HandleFunc("GET /{$}", func(w http.ResponseWriter, r *http.Request) { serve(w, r, "index.html") })
	mux.HandleFunc("GET "+prefix+"{name...}", func(w http.ResponseWriter, r *http.Request) { serve(w, r, r.PathValue("name")) })
}

func serve(w http.ResponseWriter, r *http.Request, name string) {
	f, err := load(name)
	if err != nil {
		http.NotFound(w, r)
		return
	}

	h := w.Header()
	h.Set("Content-Type", contentTypes[path.Ext(name)])
	h.Set("Content-Security-Policy", contentSecurityPolicy)
	h.Set("X-Content-Type-Options", "nosniff")
	h.Set("Referrer-Policy", "no-referrer")
	h.Set("Cache-Control", "no-cache") // revalidate, so that an upgrade takes effect at once
	h.Set("Vary", "Accept-Encoding")
	h.Set("ETag", `W/"`+f.hash+`"`)
	content := f.plain
	if strings.Contains(r.Header.Get("Accept-Encoding"), "gzip") {
		h.Set("Content-Encoding", "gzip")
		content = f.gzipped
	}
	http.ServeContent(w, r, name, time.Time{}, bytes.NewReader(content))
}

func load(name string) (*file, error) {
	if f, ok := files.Load(name); ok {
		return f.(*file), nil
	}

	plain, err := static.ReadFile("static/" + name)
	if err != nil {
		return nil, err
	}

	var gzipped bytes.Buffer
	z := gzip.NewWriter(&gzipped)
	_, _ = z.Write(plain) // writing to a buffer cannot fail
	_ = z.Close()
	f := &file{plain, gzipped.Bytes(), fmt.Sprintf("%.12x", sha256.Sum256(plain))}
	files.Store(name, f)
	return f, nil
}
