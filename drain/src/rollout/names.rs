//! Shortens a list of node names with the braces of a shell, so that a rollout's status can name thousands of nodes.

/// The most names in one item. Neighbors in a sorted list have the most in common, so small items shorten the list best.
const NAMES_PER_ITEM: usize = 50;

/// Writes sorted names as items such as `pool-{1,2}.example`. No name may contain a brace or a comma, and no node's name does.
pub fn pack(sorted: &[&str]) -> Vec<String> {
    sorted.chunks(NAMES_PER_ITEM).map(item).collect()
}

fn item(names: &[&str]) -> String {
    let [first, .., last] = names else {
        return names.concat();
    };
    let length = common_length(first.chars(), last.chars());
    let (prefix, mut suffix) = first.split_at(length);
    let rests = || names.iter().map(|name| name.strip_prefix(prefix).unwrap_or(name));
    for rest in rests() {
        if !rest.ends_with(suffix) {
            let length = common_length(suffix.chars().rev(), rest.chars().rev());
            suffix = suffix.split_at(suffix.len() - length).1;
        }
    }
    let middles: Vec<&str> = rests()
        .map(|rest| rest.strip_suffix(suffix).unwrap_or(rest))
        .collect();
    format!("{prefix}{{{}}}{suffix}", middles.join(","))
}

/// How many bytes two sequences have in common at their start.
fn common_length(one: impl Iterator<Item = char>, other: impl Iterator<Item = char>) -> usize {
    let same = one.zip(other).take_while(|(one, other)| one == other);
    same.map(|(one, _)| one.len_utf8()).sum()
}

/// The names that [`pack`] has written.
pub fn unpack(items: &[String]) -> impl Iterator<Item = String> {
    items.iter().flat_map(|item| {
        let (prefix, rest) = item.split_once('{').unwrap_or(("", item));
        let (middles, suffix) = rest.split_once('}').unwrap_or((rest, ""));
        middles
            .split(',')
            .map(move |middle| [prefix, middle, suffix].concat())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_shortened_as_in_a_shell_and_come_back() {
        for (names, expected) in [
            (&[][..], &[][..]),
            (&["a"], &["a"]),
            (&["a", "b"], &["{a,b}"]),
            (&["n1", "n11", "n111"], &["n1{,1,11}"]),
            (&["ip-1.eu", "ip-21.eu", "ip-3.eu"], &["ip-{1,21,3}.eu"]),
        ] {
            assert_eq!(pack(names), expected);
            assert_eq!(unpack(&pack(names)).collect::<Vec<_>>(), names);
        }
    }

    #[test]
    fn five_thousand_names_of_a_cloud_take_a_fraction_of_their_length() {
        let name = |number| {
            format!(
                "ip-10-0-{}-{}.eu-west-1.compute.internal",
                number / 250,
                number % 250
            )
        };
        let mut names: Vec<String> = (0..5000).map(name).collect();
        names.sort();
        let packed = pack(&names.iter().map(String::as_str).collect::<Vec<_>>());
        assert!(packed.concat().len() < names.concat().len() / 6);
        assert_eq!(unpack(&packed).collect::<Vec<_>>(), names);
    }
}
