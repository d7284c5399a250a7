package sqlcopy

// Joiner makes one stream of the data of COPY TO that several shards send. It relies on how servers cut that data into
// messages: one for each row, one for a header line, and one for the binary trailer. The binary header is part of the
// first message.
type Joiner struct {
	Format Format
	begun  bool
}

// Join returns what the client gets of a shard's message, which may be nothing. first says that the shard has sent
// none before.
func (j *Joiner) Join(data []byte, first bool) []byte {
	begun := j.begun
	j.begun = true
	if !j.Format.Binary {
		if first && begun && j.Format.Header {
			return nil
		}
		return data
	}
	header := 0
	if first && len(data) >= headerSize {
		header = min(headerSize+max(int32At(data, headerSize-4), 0), len(data))
	}
	if string(data[header:]) == trailer {
		data = data[:header]
	}
	if begun {
		return data[header:]
	}
	return data
}

// End returns what follows the last shard's data, which may be nothing.
func (j *Joiner) End() []byte {
	if j.Format.Binary {
		return []byte(trailer)
	}
	return nil
}
