//! A cluster with the model of what it has promised. Clients, operator and faults share it.

use std::cell::RefCell;

use crate::cluster::Cluster;
use crate::image::{ImageId, Tag};
use crate::model::{Model, Periods, Span};
use crate::settings::Settings;
use crate::world::{clock, trace};

pub(crate) struct Site {
    pub(crate) cluster: Cluster,
    pub(crate) model: RefCell<Model>,
}

impl Site {
    pub(crate) fn new(settings: Settings) -> Self {
        Self {
            model: RefCell::new(Model::new(settings.clone())),
            cluster: Cluster::new(settings),
        }
    }

    /// Enters the time of `work` in these periods of the model.
    pub(crate) async fn during(
        &self,
        periods: fn(&mut Model) -> &mut Periods,
        work: impl Future<Output = ()>,
    ) {
        let period = periods(&mut self.model.borrow_mut()).begin(clock::now());
        work.await;
        periods(&mut self.model.borrow_mut()).end(period, clock::now());
    }

    /// Compares what `reader` has found under a tag with the model.
    pub(crate) fn check_tag(&self, reader: &str, tag: &Tag, found: Option<ImageId>, read: Span) {
        let answers = self.model.borrow().answers_for(tag, read);
        if answers.contains(&found) {
            return;
        }

        let name = |image: Option<ImageId>| {
            image.map_or_else(|| "no image".to_owned(), |image| image.to_string())
        };
        let expected: Vec<String> = answers.into_iter().map(name).collect();
        let subjects = [&expected[..], &[tag.to_string(), name(found)]].concat();
        let expected = expected.join(" or ");
        trace::violated(
            &subjects,
            format_args!(
                "{reader} has {} under {tag}, instead of {expected}",
                name(found)
            ),
        );
    }

    /// Reports a broken promise about an image, with the history of its tags.
    pub(crate) fn violated(&self, image: ImageId, promise: impl std::fmt::Display) {
        let mut subjects = vec![image.to_string()];
        for (pushed, tag) in self.model.borrow().pushes() {
            if pushed.id == image {
                subjects.extend(tag.as_ref().map(Tag::to_string));
            }
        }
        trace::violated(&subjects, promise);
    }
}
