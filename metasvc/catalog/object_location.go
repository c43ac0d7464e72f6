package catalog

// ObjectLocationKey is the key of the catalog value that names the bucket and prefix of the cluster's remote segments.
// It is absent before the first upload.
const ObjectLocationKey = "object_location"
