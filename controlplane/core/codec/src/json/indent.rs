//! Lays out JSON for people.

/// Puts each item and field of compact JSON on a line of its own, with `width` spaces for each level.
#[must_use]
pub fn indented(compact: &[u8], width: usize) -> Vec<u8> {
    let mut text = Vec::with_capacity(compact.len() * 2);
    let new_line = |text: &mut Vec<u8>, depth: usize| {
        text.push(b'\n');
        text.resize(text.len() + depth * width, b' ');
    };

    let mut depth = 0_usize;
    let mut in_string = false;
    let mut bytes = compact.iter().copied().peekable();
    while let Some(byte) = bytes.next() {
        if !in_string && matches!(byte, b']' | b'}') {
            depth = depth.saturating_sub(1);
            new_line(&mut text, depth);
        }

        text.push(byte);
        match byte {
            b'"' => in_string = !in_string,
            b'\\' => text.extend(bytes.next()),
            _ if in_string => {}
            // An empty list or object stays on one line.
            b'[' | b'{' => match bytes.next_if(|next| matches!(next, b']' | b'}')) {
                Some(end) => text.push(end),
                None => {
                    depth += 1;
                    new_line(&mut text, depth);
                }
            },
            b',' => new_line(&mut text, depth),
            b':' => text.push(b' '),
            _ => {}
        }
    }
    text
}
