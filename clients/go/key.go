package merganser

import "strings"

const (
	// MaxKeyBytes is the limit on a key, including its sort key.
	MaxKeyBytes = 256
	// MaxValueBytes is the limit on a value or an operation.
	MaxValueBytes = 1 << 20

	// sortSeparator lies between a partition key and its sort key; see GetRequest.key in kv.proto.
	sortSeparator = "\xc1\x9d\x4e\x72\xd3\x26\xb8\x15"
)

// Key joins a partition key and a sort key into one key. Keys of one partition are stored together, and
// [Keyspace.Scan] returns them in the order of their sort keys. partition must not have a sort key already. If it
// is empty, so is the result, which no request accepts.
//
// A key is a string of any bytes; it need not be UTF-8.
func Key(partition, sort string) string {
	if partition == "" || sort == "" {
		return partition
	}
	return partition + sortSeparator + sort
}

// SplitKey is the inverse of [Key]. The sort key is empty if there is none.
func SplitKey(key string) (partition, sort string) {
	// A separator at the very start or end is an ordinary part of the key.
	if partition, sort, _ = strings.Cut(key, sortSeparator); partition == "" || sort == "" {
		return key, ""
	}
	return partition, sort
}

func checkKey(key string) *Error {
	partition, sort := SplitKey(key)
	if partition == "" {
		return errorf(ErrInvalidArgument, "the key is empty")
	}
	return checkSize("key", len(partition)+len(sort), MaxKeyBytes)
}

func checkSize(what string, size, limit int) *Error {
	if size > limit {
		return errorf(ErrTooLarge, "the %s has %d bytes, and the limit is %d", what, size, limit)
	}
	return nil
}
