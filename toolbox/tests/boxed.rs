//! A function with the attribute `boxed` behaves as the async function that was written.

use std::{error::Error, fmt::Display, sync::Arc};

use hoist_toolbox::boxed;

#[boxed]
async fn first_word(text: &str) -> &str {
    text.split(' ').next().unwrap_or_default()
}

#[boxed]
async fn append(words: &mut Vec<&str>, mut count: usize, wanted: &(dyn Fn(&str) -> bool + Sync)) {
    while count > 0 && wanted("more") {
        words.push("more");
        count -= 1;
    }
}

#[boxed]
async fn hold(_guard: Arc<()>) {}

#[boxed]
trait Parser: Sync {
    async fn parse(&self, text: &str) -> Result<Box<dyn Display + Send>, Box<dyn Error + Send + Sync>>;

    async fn accepts(&self, text: &str) -> bool {
        self.parse(text).await.is_ok()
    }
}

struct NumberParser;

#[boxed]
impl Parser for NumberParser {
    async fn parse(&self, text: &str) -> Result<Box<dyn Display + Send>, Box<dyn Error + Send + Sync>> {
        if text.is_empty() {
            return Ok(Box::new("nothing"));
        }
        Ok(Box::new(text.parse::<u8>()?))
    }
}

#[tokio::test]
async fn arguments_and_results_can_borrow() {
    let text = String::from("one two");
    let mut words = vec![first_word(&text).await];
    append(&mut words, 2, &|word| !word.is_empty()).await;
    assert_eq!(words, ["one", "more", "more"]);
}

#[tokio::test]
async fn an_unused_argument_lives_as_long_as_the_future() {
    let guard = Arc::new(());
    let future = hold(guard.clone());
    assert_eq!(Arc::strong_count(&guard), 2);
    future.await;
    assert_eq!(Arc::strong_count(&guard), 1);
}

#[tokio::test]
async fn a_trait_can_be_used_as_an_object() {
    let parser: &dyn Parser = &NumberParser;
    assert_eq!(parser.parse("7").await.unwrap().to_string(), "7");
    assert_eq!(parser.parse("").await.unwrap().to_string(), "nothing");
    assert!(!parser.accepts("x").await);
}
